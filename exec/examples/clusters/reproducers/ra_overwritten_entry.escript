#!/usr/bin/env escript
%% Ra: a replica returns a deposed leader's uncommitted value in place of an acknowledged one.
%%
%% Versions  3.1.10, from RabbitMQ 4.3.6, on Erlang/OTP 29.0.1. We tested ra_kv, and not RabbitMQ's queues.
%% Promise   A committed entry never changes, and ra_kv:get is a consistent read.
%% Observed  ra_kv:get returns a value that was never committed, and that was written to another key.
%% Cause     ra_log_segment_writer:flush_mem_table_ranges/2 limits the older memory table to the first live index of
%%           the newer one, inclusively, so the segment has that index twice. ra_log_segment:scan_index_binary_loop/7
%%           notices only a lower index as an overwrite, so the binary search can find either entry.
%% Remedy    Make the limit exclusive: ra_seq:limit(Start - 1, Seq1). With this change, 0 of 2 runs failed.
%%           For existing segments, the scan should also treat an equal index as an overwrite.
%% Variant   With --read-all, two more writes follow, and a read of all entries loops in read_sparse_binary.
%% Control   Takes no snapshot. The duplicate is then the new leader's no-op, which no client reads.
%%
%%     ERL_LIBS=DIRECTORY ./ra_overwritten_entry.escript [--control | --read-all]
%%
%% DIRECTORY has Ra and its dependencies, as RabbitMQ's `plugins` does. Stopped members stand in for a partition.
%% Exit code: 1 if the defect occurs, 0 if it does not, and 2 if the set-up fails.

main([]) ->
    halt(run(snapshot));
main(["--control"]) ->
    halt(run(control));
main(["--read-all"]) ->
    halt(run(read_all));
main(_) ->
    io:format(standard_error, "usage: ra_overwritten_entry.escript [--control | --read-all]~n", []),
    halt(2).

%% Returns the exit code.
run(Mode) ->
    try with_ra(fun() -> reproduce(Mode) end) of
        true ->
            io:format("DEFECT~n"),
            1;
        false ->
            io:format("NO DEFECT~n"),
            0
    catch
        _:Reason:Stack ->
            io:format(standard_error, "SET-UP FAILED: ~p~n~p~n", [Reason, Stack]),
            2
    end.

%% Calls the function while Ra runs in a temporary directory.
with_ra(Function) ->
    code:which(ra_kv) /= non_existing orelse error("ra_kv is not in ERL_LIBS"),
    ok = logger:set_primary_config(level, error),
    Directory = filename:join(os:getenv("TMPDIR", "/tmp"), "ra-" ++ os:getpid()),
    ok = file:make_dir(Directory),
    try
        {ok, _} = ra:start([{data_dir, Directory}]),
        Function()
    after
        application:stop(ra),
        file:del_dir_r(Directory)
    end.

%% Returns whether the defect occurs.
reproduce(Mode) ->
    [A, B, C] = Members = [{Name, node()} || Name <- [a, b, c]],
    {ok, _, []} = ra_kv:start_cluster(default, kv, #{members => Members}),
    {ok, _} = ra_kv:put(A, first, "first", 5000),
    ra:transfer_leadership(A, A),
    timer:sleep(1000),
    {ok, _, A} = ra:members(A),

    %% A appends two entries without a majority.
    [ok = ra:stop_server(default, Member) || Member <- [B, C]],
    [{timeout, _} = ra_kv:put(A, other_key, "never committed", 200) || _ <- [1, 2]],
    ok = ra:stop_server(default, A),

    %% B and C commit a no-op and a write at the same indexes, and A catches up.
    [ok = ra:restart_server(default, Member) || Member <- [B, C]],
    ok = ra:trigger_election(B),
    {ok, _} = ra_kv:put(B, key, "acknowledged", 5000),
    %% The length of the segment decides which of the two entries each search finds.
    [{ok, _} = ra_kv:put(B, Key, "later", 5000) || Mode == read_all, Key <- [second, third]],
    ok = ra:restart_server(default, A),
    timer:sleep(3000),
    {ok, _, "acknowledged"} = ra_kv:get(A, key, 5000),

    Mode == control orelse ra_kv:take_snapshot(A),
    timer:sleep(1000),
    %% This also happens whenever the write-ahead log is full.
    ok = ra_log_wal:force_roll_over(ra_log_wal),
    timer:sleep(1000),
    case Mode of
        read_all -> is_read_endless(A);
        _ -> is_value_wrong(A)
    end.

is_read_endless(Member) ->
    #{machine := #{live_indexes := Indexes}} = ra_kv:member_overview(Member),
    Read = fun() -> {ok, _} = ra_server_proc:read_entries(Member, lists:sort(Indexes), undefined, 5000) end,
    {Reader, Monitor} = spawn_monitor(Read),
    receive
        {'DOWN', Monitor, _, _, Reason} ->
            normal = Reason,
            false
    after 10000 ->
        io:format("the read has not returned: ~0P~n", [process_info(Reader, current_stacktrace), 20]),
        exit(Reader, kill),
        true
    end.

is_value_wrong(Member) ->
    {ok, _, Value} = ra_kv:get(Member, key, 5000),
    io:format("ra_kv:get returns ~p~n", [Value]),
    Value /= "acknowledged".
