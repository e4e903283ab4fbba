#!/bin/sh
# Prepares the pod's volume and key stores, and runs its arguments.
set -eu
umask 077

fail() {
  echo "$POD_NAME: $*" >&2
  exit 2
}

id=$((${POD_NAME##*-} + FIRST_SERVER_ID))
grep -q "^server\.$id=" /etc/gamekeeper/zoo.cfg ||
  fail "zoo.cfg does not list server $id. Scale with the chart's value \`replicas\`, not with \`kubectl scale\`"

[ "$1" != gamekeeper ] || [ ! -e "$DATA_DIR/restoring" ] ||
  fail "a restore was interrupted: upgrade again with restore=$(cat "$DATA_DIR/restoring")"

mkdir -p "$DATA_DIR"
if [ -s "$DATA_DIR/myid" ]; then
  stored=$(tr -cd 0-9 < "$DATA_DIR/myid")
  [ "$stored" = "$id" ] ||
    fail "this pod is server $id, but its volume belongs to server $stored. Correct the chart's value \`firstServerId\`"
else
  echo "$id" > "$DATA_DIR/myid"
fi

# The server needs the key and the certificate in one file, which it reloads when the file changes.
update_key_stores() {
  for secret in /secrets/*-tls; do
    store=/run/gamekeeper/${secret##*/}.pem
    # The kubelet renews a Secret by switching a symbolic link. Resolve the link once, so that the
    # key and the certificate come from the same version.
    key=$(realpath "$secret/tls.key") || return
    { cat "$key" && echo && cat "${key%/*}/tls.crt"; } > "$store.new" || return
    cmp -s "$store.new" "$store" || mv "$store.new" "$store"
  done
}
if [ -d /secrets/quorum-tls ] || [ -d /secrets/client-tls ]; then
  update_key_stores || fail "cannot read tls.key and tls.crt from a TLS Secret"
  while sleep 10 && kill -0 $$; do update_key_stores || :; done > /dev/null &
fi

# Credentials for `gamekeeper status` and zkcli.
[ ! -d /secrets/client-tls ] || cat > /run/gamekeeper/client.cfg << END
zookeeper.client.secure=true
zookeeper.ssl.keyStore.location=/run/gamekeeper/client-tls.pem
zookeeper.ssl.trustStore.location=/secrets/client-tls/ca.crt
END

exec "$@"
