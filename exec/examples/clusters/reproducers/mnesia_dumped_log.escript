#!/usr/bin/env escript
%% Usage: mnesia_dumped_log.escript [--control]
%%
%% Shows that `kill -9` undoes synced transactions on a disc_only_copies table in Mnesia 4.26 (Erlang/OTP 29.0.1).
%% We have not reported it. Run it in an empty directory. Exits with 1 if the defect occurs.
%%
%% A dump deletes the transaction log while the table's changes are still in the write cache of dets.
%% The control does not dump the log.

main(["child" | Control]) ->
    ok = mnesia:create_schema([node()]),
    ok = mnesia:start(),
    {atomic, ok} = mnesia:create_table(t, [{disc_only_copies, [node()]}]),
    [commit(fun() -> mnesia:write({t, Key, value}) end) || Key <- [1, 2, 3]],
    ok = dets:sync(t),
    commit(fun() -> mnesia:delete({t, 1}) end),
    commit(fun() -> mnesia:write({t, 4, value}) end),
    %% Mnesia also does this by itself, after 1,000 writes or three minutes.
    Control == ["--control"] orelse mnesia:dump_log(),
    io:format("acknowledged"),
    os:cmd("kill -9 " ++ os:getpid());
main(Control) ->
    "acknowledged" ++ _ = os:cmd(lists:join(" ", ["escript", escript:script_name(), "child" | Control])),
    ok = mnesia:start(),
    ok = mnesia:wait_for_tables([t], infinity),
    Keys = lists:sort(mnesia:dirty_all_keys(t)),
    io:format("expected [2,3,4], found ~w~n", [Keys]),
    Keys == [2, 3, 4] orelse halt(1).

commit(Transaction) ->
    {atomic, ok} = mnesia:sync_transaction(Transaction),
    ok = mnesia:sync_log().
