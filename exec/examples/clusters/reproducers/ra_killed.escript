#!/usr/bin/env escript
%% Usage: ERL_LIBS=RABBITMQ_PLUGINS ra_killed.escript snapshot|compaction|creation [--control]
%%
%% Shows three ways in which one `kill -9` loses a member's acknowledged values in Ra 3.1.10. We have not
%% reported them. Needs strace. Run it in an empty directory. Exits with 1 if the defect occurs.
%%
%% snapshot    The kill comes after `snapshot.dat` is written, and before `indexes` is created.
%%             ra_snapshot:indexes/1 takes the missing file to mean that no entry is live.
%% compaction  The kill comes after the `.compaction_group` marker is written, and before the `.compacting`
%%             file is created. ra_log_segments:recover_compaction/1 takes the missing file to mean that the
%%             copy is complete, and replaces the source segments with symbolic links.
%% creation    The kill comes within 500 ms of the member's creation, when `names.dets` has not been written.
%%
%% The controls kill just after the missing file is created, or a second after the member's creation.

-define(MEMBER, {kv, node()}).
-define(KEPT, lists:seq(4, 32, 4)).

main(["child", Case | Control]) ->
    start(),
    Config = #{id => ?MEMBER, uid => <<"kv">>, cluster_name => kv, initial_members => [?MEMBER],
               machine => {module, ra_kv, #{}}, log_init_args => #{uid => <<"kv">>, min_snapshot_interval => 0}},
    {ok, _, []} = ra:start_cluster(default, [Config]),
    [{ok, _} = ra_kv:put(?MEMBER, Key, Key, 5000) || Key <- lists:seq(1, 32)],
    [{ok, _} = ra_kv:delete(?MEMBER, Key, 5000) || Key <- lists:seq(1, 32) -- ?KEPT],
    io:format("acknowledged"),
    {Case, Control} == {"creation", []} orelse timer:sleep(1000),
    Case == "creation" andalso os:cmd("kill -9 " ++ os:getpid()),
    Case == "compaction" andalso ra_log_wal:force_roll_over(ra_log_wal),
    timer:sleep(1000),
    ok = ra_kv:take_snapshot(?MEMBER),
    timer:sleep(1000),
    ok = ra:trigger_compaction(?MEMBER),
    timer:sleep(5000);
main([Case | Control]) ->
    Child = killer(Case, Control) ++ ["escript", escript:script_name(), "child", Case | Control],
    "acknowledged, exit code 137\n" = os:cmd("{ " ++ lists:join(" ", Child) ++ "; echo , exit code $?; } 2>/dev/null"),
    start(),
    io:format("restart_server: ~p~n", [ra:restart_server(default, ?MEMBER)]),
    Lost = [Key || Key <- ?KEPT, not is_readable(Key)],
    io:format("lost ~w of ~w~n", [Lost, ?KEPT]),
    Lost == [] orelse halt(1).

start() ->
    ok = logger:set_primary_config(level, none),
    {ok, _} = ra:start([{segment_max_entries, 8}]).

killer("snapshot", Control) -> strace("snapshots/0000000000000001_0000000000000039/indexes", Control);
killer("compaction", Control) -> strace("0000000000000001.compacting", Control);
killer("creation", _) -> [].

strace(File, Control) ->
    Call = case Control of [] -> "openat"; ["--control"] -> "writev" end,
    ["strace -f -o /dev/null -e inject=" ++ Call ++ ":signal=KILL -P", filename:absname("nonode@nohost/kv/" ++ File)].

is_readable(Key) ->
    try
        {ok, _, Key} = ra_kv:get(?MEMBER, Key, 5000),
        true
    catch
        _:Reason ->
            io:format("get ~b: ~0P~n", [Key, Reason, 8]),
            false
    end.
