# The units and the clients of the infrastructure services.

infrastructure=(named haproxy mosquitto dovecot smbd mariadb prometheus-node-exporter)
zone=/etc/bind/db.office.example.com
restic='/usr/bin/restic --repo /srv/restic --cache-dir /var/cache/restic'

resolve() { dig @127.0.0.1 +short +tries=1 "$@"; }
portal() { curl --silent --fail --output /dev/null --max-time 30 "${@:2}" "http://127.0.0.1:8080$1"; }
publish() { mosquitto_pub --host 127.0.0.1 --username sensor --pw secret "$@"; }
imap() { curl --silent --output /dev/null --user ada:secret "${@:2}" "imap://127.0.0.1/$1"; }
share() { smbclient "//127.0.0.1/$1" --user ada%secret "${@:2}" > /dev/null; }
inventory() { mariadb --skip-column-names inventory --execute "$1"; }
scrape() { curl --silent --fail --output /dev/null http://127.0.0.1:9100/metrics; }

# Opens an IMAP session, which lasts until the shell ends.
open_inbox() {
  exec 4<> /dev/tcp/127.0.0.1/143
  printf 'a LOGIN ada secret\r\nb SELECT INBOX\r\n' >&4
  grep --quiet '^b OK' <&4
}

# Runs the nightly dump of the database, as a line in a crontab would.
dump_inventory() {
  run_to_file inventory-dump 'mariadb-dump --defaults-file=/etc/inventory-dump.cnf inventory > /var/backups/inventory.sql'
}

# Changes the state of a server behind HAProxy. Usage: set_server NAME ready|maint
set_server() {
  echo "set server portal/$1 state $2" | python3 -c 'import socket, sys
connection = socket.socket(socket.AF_UNIX)
connection.connect("/run/haproxy/admin.sock")
connection.sendall(sys.stdin.buffer.read())
connection.makefile("rb").read()'
}
