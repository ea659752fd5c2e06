#!/usr/bin/env bash
# Imports the images $1-postgres, $1-redis and $1-clients, with the label $2, from the Debian packages of this machine.
# With the path of nginx in $3, it also imports $1-nginx.
set -euo pipefail
id=$1 label=$2 root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
postgres=$(ls -d /usr/lib/postgresql/* | tail -1)

# begin PROGRAM...: starts a file system with busybox, these programs and their libraries.
begin() {
    rm -rf "${root:?}"/*
    chmod 755 "$root"
    mkdir -p "$root"/{bin,etc}
    mkdir -m 1777 "$root/tmp"
    cp /bin/busybox "$root/bin/"
    for name in sh cat ls id su chown chmod mkdir touch httpd; do ln -s busybox "$root/bin/$name"; done
    for program; do
        cp -L --parents "$program" $(ldd "$program" | grep -o '/[^ ]*') "$root"
        ln -s "$program" "$root/bin/"
    done
    printf 'root:x:0:0::/:/bin/sh\npostgres:x:70:70::/tmp:/bin/sh\n' >"$root/etc/passwd"
    printf 'root:x:0:\npostgres:x:70:\n' >"$root/etc/group"
}

finish() {
    tar -C "$root" -c . | docker import -c "LABEL $label" -c 'ENV PATH=/bin' -c "CMD $2" "${@:3}" - "$id-$1"
}

begin "$postgres"/bin/{postgres,initdb,psql,pg_isready}
cp -rL --parents "/usr/share/postgresql/${postgres##*/}"/{*.*,extension/plpgsql*,timezonesets,tsearch_data} \
    "$postgres"/lib/{plpgsql,dict_snowball}.so /usr/share/zoneinfo/UTC "$root"
# Like the official image, it starts as root and then changes its user.
cat >"$root/start" <<'END'
data=/var/lib/postgresql/data
chown postgres $data && chmod 700 $data || exit
if [ ! -s $data/PG_VERSION ]; then
    su postgres -c "initdb -D $data --no-sync --locale=C --auth=scram-sha-256 --pwfile=/run/secrets/password" || exit
    echo 'host all all all scram-sha-256' >>$data/pg_hba.conf
fi
exec su postgres -c "exec postgres -D $data -h '*' -k /tmp"
END
finish postgres '["sh", "/start"]'

begin /usr/bin/redis-server
finish redis '["redis-server", "--protected-mode", "no", "--dir", "/data", "--appendonly", "yes"]' -c 'VOLUME /data'

begin "$postgres/bin/psql" /usr/bin/redis-cli
finish clients '["sh"]'

if [ $# = 3 ]; then
    begin "$3"
    finish nginx '["nginx", "-e", "stderr", "-c", "/nginx.conf"]'
fi
