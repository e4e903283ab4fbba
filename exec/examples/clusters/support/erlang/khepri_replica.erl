%% A replica of Khepri, RabbitMQ's metadata store. Each value is a tree node, and has no position.
-module(khepri_replica).
-export([start/0, setup/0, append/2, remove/1, scan/0, lead/0]).

-define(LOCAL, {store, node()}).

start() ->
    Machine = #{snapshot_interval => list_to_integer(os:getenv("SNAPSHOT_ENTRIES"))},
    {ok, store} = khepri:start("/data/khepri", #{cluster_name => store, machine_config => Machine}),
    ok.

setup() ->
    [ok = erpc:call(Node, khepri_cluster, join, [store, node()]) || Node <- frontend:servers() -- [node()]],
    %% Otherwise, a kill in the next 500 ms makes Ra forget the member; see docs/sim/found.md.
    [ok = erpc:call(Node, dets, sync, [ra_khepri_directory_reverse]) || Node <- frontend:servers()],
    ok.

append(Value, Payload) ->
    ok = khepri:put(store, [integer_to_binary(Value)], Payload),
    null.

remove(Value) ->
    ok = khepri:delete(store, [integer_to_binary(Value)]).

scan() ->
    {ok, Nodes} = khepri:get_many(store, "/*", #{favor => low_latency}),
    [[null, Payload] || _ := Payload <- Nodes].

lead() ->
    true = lists:member(ra:transfer_leadership(?LOCAL, ?LOCAL), [ok, already_leader]).
