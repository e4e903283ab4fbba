#!/bin/sh
# Imports the data of Apache ZooKeeper and starts the server. An interrupted import is repeated, as
# docs/operating/migrating.md prescribes.
output=$(./gamekeeper import zoo.cfg --from "zookeeper-data/$SIM_HOST" --end-sessions=false 2>&1) || case $output in
*"already contains data"*) ;;
*) echo "$output" && exit 1 ;;
esac
exec ./gamekeeper --log-format plain zoo.cfg
