#!/usr/bin/env escript
%% Usage: ERL_LIBS=RABBITMQ_PLUGINS ra_overwritten_entry.escript [--control]
%%
%% Shows that Ra 3.1.10 returns a deposed leader's uncommitted value in place of an acknowledged one.
%% We have not reported it. Run it in an empty directory. Exits with 1 if the defect occurs.
%%
%% ra_log_segment_writer:flush_mem_table_ranges/2 limits the older memory table to the first live index of
%% the newer one, inclusively, so the segment has that index twice. ra_log_segment:scan_index_binary_loop/7
%% notices only a lower index as an overwrite, so the binary search can find either entry.
%% The control takes no snapshot. The duplicate is then the new leader's no-op, which no client reads.

main(Arguments) ->
    ok = ra:start(),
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
    ok = ra:restart_server(default, A),
    timer:sleep(3000),
    {ok, _, "acknowledged"} = ra_kv:get(A, key, 5000),

    Arguments == ["--control"] orelse ra_kv:take_snapshot(A),
    timer:sleep(1000),
    %% This also happens whenever the write-ahead log is full.
    ok = ra_log_wal:force_roll_over(ra_log_wal),
    timer:sleep(1000),
    {ok, _, Value} = ra_kv:get(A, key, 5000),
    io:format("ra_kv:get returns ~p~n", [Value]),
    Value == "acknowledged" orelse halt(1).
