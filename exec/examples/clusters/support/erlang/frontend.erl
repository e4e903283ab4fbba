%% Serves an Erlang library to support/erlang.py. A request is a line of JSON, such as
%% ["append", 7, "payload"], and calls the function of that name in the replica's module.
-module(frontend).
-export([start/1, servers/0]).

start([Replica]) ->
    Format = #{single_line => true, chars_limit => 1500, template => [level, " ", msg, "\n"]},
    ok = logger:update_formatter_config(default, Format),
    %% By default, only the messages of OTP itself are printed.
    ok = logger:set_handler_config(default, filter_default, log),
    ok = Replica:start(),
    {ok, Listener} = gen_tcp:listen(7000, [binary, {packet, line}, {active, false}, {reuseaddr, true}]),
    accept(Listener, Replica).

%% The node names of all servers.
servers() ->
    [list_to_atom("n@" ++ Host) || Host <- string:split(os:getenv("SIM_SERVERS"), ",", all)].

accept(Listener, Replica) ->
    {ok, Socket} = gen_tcp:accept(Listener),
    spawn(fun() -> serve(Socket, Replica, <<>>) end),
    accept(Listener, Replica).

%% A line that is longer than the socket's buffer arrives in parts.
serve(Socket, Replica, Received) ->
    case gen_tcp:recv(Socket, 0) of
        {ok, Part} when binary_part(Part, byte_size(Part), -1) == <<"\n">> ->
            Response = call(Replica, json:decode(<<Received/binary, Part/binary>>)),
            gen_tcp:send(Socket, [json:encode(Response), "\n"]),
            serve(Socket, Replica, <<>>);
        {ok, Part} ->
            serve(Socket, Replica, <<Received/binary, Part/binary>>);
        {error, _} ->
            gen_tcp:close(Socket)
    end.

call(Replica, [Function | Arguments]) ->
    try
        #{result => apply(Replica, binary_to_atom(Function), Arguments)}
    catch
        _:Reason -> #{error => unicode:characters_to_binary(io_lib:format("~0P", [Reason, 20]))}
    end.
