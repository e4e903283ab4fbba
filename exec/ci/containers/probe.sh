#!/usr/bin/env bash
# Checks what entry points expect of a container. Runs as process 1 of the image `case-debian`.
# shellcheck disable=SC2016 # `check` evaluates the quoted scripts
failed=0

# NAME SCRIPT
check() {
    if (eval "$2"); then
        echo "ok: $1"
    else
        echo "FAILED: $1"
        failed=1
    fi
}

check 'own C library' 'getconf GNU_LIBC_VERSION | grep -q 2.41'
check 'no host files' '[[ ! -e /usr/bin/gcc ]]'
check 'image settings' '[[ $PWD = /opt && $FROM_IMAGE = yes && $HOME = /root ]]'
check 'whiteouts' '[[ ! -e removed && $(ls old) = new ]]'
check 'hard link contents' '[[ $(<link) = new ]]'
check 'hard link identity' '[[ link -ef old/new ]]'
check 'owners' '[[ $(id -un) = root && $(stat -c %U owned) = postgres ]]'
check 'append and sed -i' 'echo one >>/etc/issue && sed -i s/one/two/ /etc/issue && grep -q two /etc/issue'
check 'remove and rename' 'rm -r /etc/skel && mv /etc/default /etc/moved && [[ ! -e /etc/skel && -e /etc/moved/nss ]]'
check 'chown' 'mkdir -p /d/e && chown -R postgres: /d && [[ -z $(find /d ! -user postgres) ]]'
check 'gosu' '[[ $(gosu postgres id -u) = 999 ]]'
check 'setpriv' '[[ $(setpriv --reuid postgres --regid postgres --clear-groups id -u) = 999 ]]'
check 'chroot --userspec' '[[ $(chroot --userspec=999:999 / id -u) = 999 ]]'
check 'permissions of others' '! gosu postgres touch /etc/denied 2>/dev/null'
check 'tini' 'tini -s true'
check 'process substitution' '[[ $(cat <(echo x)) = x ]]'
check 'link to /dev/stdout' 'ln -s /dev/stdout /var/log/out && [[ $(echo x >/var/log/out) = x ]]'
check 'process 1' '[[ $$ = 1 ]]'
check '/proc/1/fd/1' 'echo >/proc/1/fd/1'
check 'tail -f' 'timeout 2 tail -f /dev/null; [[ $? = 124 ]]'
check 'host name' '[[ $(hostname) = c1 ]]'
check 'setpriv without capabilities' 'setpriv --reuid 999 --regid 999 --init-groups --nnp --inh-caps=-all \
    --ambient-caps=-all --bounding-set=-all grep -q "CapBnd:.0*$" /proc/self/status'
check 'setpriv --dump' 'setpriv --dump | grep -q "bounding set: chown,"'
check 'no way back to root' '! gosu postgres gosu root true 2>/dev/null'
check 'signals to other users' '! gosu postgres sh -c "kill -0 1" 2>/dev/null'
check 'process 1 has no parent' '[[ $PPID = 0 ]]'
check 'process 1 ignores signals' 'kill -TERM 1 && kill -STOP 1 && kill -KILL 1'
check 'process 1 adopts and reaps' 'pid=$(sleep 999 >/dev/null & echo $!) && grep -q "PPid:.1$" /proc/$pid/status &&
    kill $pid && while [[ -e /proc/$pid ]]; do sleep 0.1; done'
check 'link to /proc/self/fd/1' 'ln -s /proc/self/fd/1 /var/log/own && [[ $(echo x >/var/log/own) = x ]]'
check 'link to /proc/1/fd/1' 'ln -s /proc/1/fd/1 /var/log/init && [[ -z $(echo through process 1 >/var/log/init) ]]'
check 'descriptors of other users' '! gosu postgres ls /proc/1/fd 2>/dev/null'
check 'ulimit' 'ulimit -n 4096 && ulimit -c 0 && [[ $(sh -c "ulimit -n") = 4096 ]] && ! ulimit -n 4097 2>/dev/null'
exit $failed
