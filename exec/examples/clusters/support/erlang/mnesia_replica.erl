%% A replica of a Mnesia table with `majority`. Each value is a record, and has no position.
-module(mnesia_replica).
-export([start/0, setup/0, append/2, remove/1, scan/0, compact/0]).

start() ->
    mnesia:start().

setup() ->
    Nodes = frontend:servers(),
    [yes = erpc:call(Node, mnesia, system_info, [is_running]) || Node <- Nodes],
    [stopped = erpc:call(Node, mnesia, stop, []) || Node <- Nodes],
    ok = mnesia:create_schema(Nodes),
    [ok = erpc:call(Node, mnesia, start, []) || Node <- Nodes],
    Storage = list_to_atom(os:getenv("STORAGE")),
    {atomic, ok} = mnesia:create_table(values, [{Storage, Nodes}, {majority, true}]),
    ok.

append(Value, Payload) ->
    commit(fun() -> mnesia:write({values, Value, Payload}) end),
    null.

remove(Value) ->
    commit(fun() -> mnesia:delete({values, Value}) end).

%% A commit is only buffered, even by sync_transaction, until each node has synced its log.
commit(Transaction) ->
    {atomic, ok} = mnesia:sync_transaction(Transaction),
    [ok = erpc:call(Node, mnesia, sync_log, []) || Node <- mnesia:table_info(values, where_to_write)],
    ok.

scan() ->
    true = mnesia:table_info(values, where_to_read) == node(),
    [[null, Payload] || {values, _, Payload} <- mnesia:dirty_match_object({values, '_', '_'})].

compact() ->
    dumped = mnesia:dump_log().
