# With `read_only`, only mounts are writable.
x-sim: { check: check }
services:
  idle: { image: toolbox }
  check:
    image: toolbox
    read_only: true
    working_dir: /missing
    volumes: [/data]
    tmpfs: ["/scratch:uid=70,gid=70,mode=700"]
    entrypoint: [sh, -exc]
    command:
      - |
        for change in "touch /new" "mkdir /etc/new" "rm /bin/vi" "chmod 700 /bin" "touch /etc/hosts"; do
          $$change 2>&1 | grep "Read-only file system"
        done
        grep -E '^[^ ]+ / [^ ]+ ro' /proc/mounts
        touch /data/new /dev/shm/new
        su db -c "touch /scratch/new"
