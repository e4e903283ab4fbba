#!/usr/bin/env bash
# Records client histories against a real Apache ZooKeeper ensemble while its servers are killed,
# and checks them. The weekly run sets SERVER to test Gamekeeper in the same way. On Debian or
# Ubuntu the script requires
#
#   apt-get install zookeeper          # 3.8: /usr/share/java/zookeeper.jar, and a JRE
#
# and the loopback ports 22181-3, 22881-3, 23881-3, 32181-3. Usage:
#
#   ci/server/apache.sh [SECONDS [SEED]]      # default: 60 seconds, seed 1
#
# Three servers run on loopback. Every few seconds one is killed with SIGKILL (the leader every
# other time) and restarted. Meanwhile, one `zkcli record` connects directly to the servers, and
# another connects through `zkcli proxy`. Finally, zkcheck checks the three histories, using the
# servers' transaction logs as a hint for the order of writes.
#
# Environment:
#   WORKLOAD     the workloads of the first recorder
#   SERVER       run this server binary instead, e.g. target/release/gamekeeper, and restart it without a delay
#   ROUNDS=0     kill no server
#   ALL=1        kill all three servers together in every third round
#   EXCLUSIVE=   (empty) make the proxy record an open history, which allows unrecorded writers
#   KEEP         the output directory (default: a new directory under /tmp)
#
# Exit code: the worst exit code of zkcheck.
set -u
cd "$(dirname "$0")/../.." || exit 2
seconds=${1:-60} seed=${2:-1}
workload=${WORKLOAD:-mix,register,lock,sessions,watches,multi}
jar=${ZOOKEEPER_JAR:-/usr/share/java/zookeeper.jar}
log=/usr/share/java/slf4j-simple.jar
keep=${KEEP:-$(mktemp -d /tmp/apache.XXXXXX)}
bin=${BIN:-}

[ -n "${SERVER:-}" ] || [ -e "$jar" ] || { echo "apache.sh: $jar not found; run apt-get install zookeeper"; exit 2; }
[ -n "${SERVER:-}" ] || command -v java > /dev/null || { echo "apache.sh: java not found; run apt-get install zookeeper"; exit 2; }
if [ -z "$bin" ]; then
  cargo build --release -q --bins || exit 2
  bin=$(ci/steps/cargo-output.sh profile release) || exit 2
fi
mkdir -p "$keep"
pids=()
trap 'kill -9 "${pids[@]}" "${server[@]}" 2> /dev/null; wait 2> /dev/null' EXIT
declare -A server

boot() {
  local n=$1 dir=$keep/server-$1
  mkdir -p "$dir"; echo "$n" > "$dir/myid"
  cat > "$dir/zoo.cfg" <<CFG
tickTime=500
initLimit=20
syncLimit=5
dataDir=$dir
clientPort=2218$n
clientPortAddress=127.0.0.1
admin.enableServer=false
maxClientCnxns=0
server.1=127.0.0.1:22881:23881
server.2=127.0.0.1:22882:23882
server.3=127.0.0.1:22883:23883
CFG
  local run=(java -Xmx192m -Dzookeeper.extendedTypesEnabled=true
    -Dznode.container.checkIntervalMs=500 -cp "$jar:$log"
    org.apache.zookeeper.server.quorum.QuorumPeerMain)
  [ -z "${SERVER:-}" ] || run=("$SERVER")
  "${run[@]}" "$dir/zoo.cfg" >> "$dir/out.log" 2>&1 &
  server[$n]=$!
}

mode() { # prints the server's mode, or nothing while it is not serving
  exec 3<> "/dev/tcp/127.0.0.1/2218$1" || return
  echo -n srvr >&3
  timeout 2 sed -n 's/^Mode: //p' <&3
  exec 3>&-
} 2> /dev/null

for n in 1 2 3; do boot $n; done
for _ in $(seq 60); do
  [ -n "$(mode 1)" ] && [ -n "$(mode 2)" ] && [ -n "$(mode 3)" ] && break
  sleep 1
done

hosts=127.0.0.1:22181,127.0.0.1:22182,127.0.0.1:22183
proxied=127.0.0.1:32181,127.0.0.1:32182,127.0.0.1:32183
exclusive=${EXCLUSIVE-yes}
"$bin/zkcli" proxy --out "$keep/proxy.jsonl" ${exclusive:+--exclusive} --tick-ms 500 --sync-limit 5 \
  --listen 127.0.0.1:32181=127.0.0.1:22181 --listen 127.0.0.1:32182=127.0.0.1:22182 \
  --listen 127.0.0.1:32183=127.0.0.1:22183 > "$keep/proxy.out" 2>&1 &
proxy=$!; pids+=("$proxy")
for _ in $(seq 30); do grep -q 32183 "$keep/proxy.out" && break; sleep 1; done
grep -q 32183 "$keep/proxy.out" || { cat "$keep/proxy.out"; exit 2; }

"$bin/zkcli" record --hosts $hosts --out "$keep/record.jsonl" --seconds "$seconds" --seed "$seed" \
  --workload "$workload" --tick-ms 500 --sync-limit 5 & straight=$!; pids+=("$straight")
"$bin/zkcli" record --hosts $proxied --out "$keep/behind.jsonl" --seconds "$seconds" --seed "$((seed + 1))" \
  --clients 2 --workload mix,register,lock,sessions,watches,multi --tick-ms 500 --sync-limit 5 & behind=$!; pids+=("$behind")

RANDOM=$seed
end=$((SECONDS + seconds - 8)) round=0
while [ "${ROUNDS:-99}" -gt $round ] && [ $SECONDS -lt $end ]; do
  sleep $((2 + RANDOM % 4))
  victims=$((1 + RANDOM % 3))
  if [ $((round % 2)) = 0 ]; then
    for n in 1 2 3; do [ "$(mode $n)" = leader ] && victims=$n; done
  fi
  [ -n "${ALL:-}" ] && [ $((round % 3)) = 2 ] && victims="1 2 3"
  for n in $victims; do kill -9 "${server[$n]}"; done
  for n in $victims; do wait "${server[$n]}" 2> /dev/null; done
  echo "$SECONDS s: killed server $victims"
  [ -n "${SERVER:-}" ] || sleep $((1 + RANDOM % 3))
  for n in $victims; do boot "$n"; done
  round=$((round + 1))
done
wait $straight || exit 2
wait $behind || exit 2
kill -TERM $proxy; wait $proxy || { cat "$keep/proxy.out"; exit 2; }
tail -n 1 "$keep/proxy.out"
echo "$round rounds of kills; the output is in $keep"
worst=0
zkcheck=("$bin/zkcheck")
[ -n "${SERVER:-}" ] || zkcheck+=(--log "$keep/server-1" --log "$keep/server-2" --log "$keep/server-3")
for history in record behind proxy; do
  "${zkcheck[@]}" "$keep/$history.jsonl"; verdict=$?
  case $verdict,$worst in # precedence: 2 (unreadable), 1 (invalid), 3 (unknown)
    0,* | 3,[12] | 1,2) ;;
    *) worst=$verdict ;;
  esac
done
exit $worst
