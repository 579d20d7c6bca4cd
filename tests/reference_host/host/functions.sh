# Functions that the scripts of the reference host share.

programs=/opt/jobs
python="/usr/bin/python3 $programs/jobs.py"
java="/usr/bin/java -Xshare:auto -XX:TieredStopAtLevel=1 -Xmx32m -cp $programs Jobs"
node="/usr/bin/node $programs/jobs.js"
ruby="/usr/bin/ruby $programs/jobs.rb"
php="/usr/bin/php $programs/jobs.php"

# An address of the host's loopback interface, from which the scanners' requests come.
stranger=203.0.113.7

. "$(dirname "${BASH_SOURCE[0]}")/infrastructure/functions.sh"

# Repeats a command until it succeeds.
await() {
  local deadline=$((SECONDS + 120))

  until "$@" > /dev/null 2>&1; do
    ((SECONDS < deadline)) || { echo "timed out waiting for: $*" >&2; return 1; }
    sleep 0.2
  done
}

# Writes a service. Usage: service NAME SETTING...
service() {
  printf '%s\n' '[Unit]' "Description=The ${1%@} service" '[Service]' "${@:2}" > "/etc/systemd/system/$1.service"
}

# Whether a unit has ended, with or without success.
has_ended() {
  [[ $(systemctl show --value --property=ActiveState "$1") =~ ^(inactive|failed)$ ]]
}

# Runs a command as a service of the user `app`, until it ends. Usage: run_service NAME COMMAND [SETTING...]
run_service() {
  service "$1" "ExecStart=$2" User=app "${@:3}"
  systemctl start "$1" 2> /dev/null || true
  await has_ended "$1"
}

# Appends the output of a command to /var/log/NAME.log, as a line in a crontab would. Usage: run_to_file NAME COMMAND
run_to_file() {
  sh -c "$2" >> "/var/log/$1.log" 2>&1 || true
}

# Requests a path from nginx. Usage: get PATH [CURL-OPTION...]
get() {
  curl --silent --output /dev/null --path-as-is --max-time 100 "${@:2}" "http://shop.example.com$1"
}

sql() {
  setpriv --reuid=postgres --regid=postgres --init-groups psql --quiet --no-align --tuples-only shop --command "$1"
}

# Runs a command in an SSH session of the user `deploy`.
login() {
  ssh -o StrictHostKeyChecking=no -o LogLevel=ERROR deploy@localhost "$@"
}

# Adds lines of the kernel to the journal, because a container has none. Each line of the input is `PRIORITY MESSAGE`.
kernel() {
  local machine boot priority message
  machine=$(< /etc/machine-id)
  boot=$(tr -d - < /proc/sys/kernel/random/boot_id)

  while read -r priority message; do
    python3 -c 'import time; print(f"__REALTIME_TIMESTAMP={time.time_ns() // 1000}")
print(f"__MONOTONIC_TIMESTAMP={time.monotonic_ns() // 1000}")'
    printf '%s\n' "_BOOT_ID=$boot" "_MACHINE_ID=$machine" "_HOSTNAME=$HOSTNAME" _TRANSPORT=kernel \
      SYSLOG_FACILITY=0 SYSLOG_IDENTIFIER=kernel "PRIORITY=$priority" "MESSAGE=$message" ''
  done > /run/kernel.export

  /lib/systemd/systemd-journal-remote --output="/var/log/journal/$machine/kernel.journal" /run/kernel.export 2> /dev/null
}
