#!/bin/bash
# Runs everything that happens on the reference host, and saves its logs in /root/recording.
# Usage: live.sh before-reboot|after-reboot
set -euo pipefail
cd "$(dirname "$0")/.."
. host/functions.sh

# journald names the source of a line after its control group, so the script must run in one of the host's.
if [[ -z ${IS_IN_SCOPE:-} ]]; then
  exec env -i IS_IN_SCOPE=1 HOME=/root LANG=C.UTF-8 PATH=/usr/local/bin:/usr/sbin:/usr/bin PYTHONDONTWRITEBYTECODE=1 \
    systemd-run --quiet --scope --unit=console host/live.sh "$@"
fi

# Prints how many lines of the journal and the files contain a text.
count() {
  { journalctl --all --output=cat; find /var/log \( -name '*.log' -o -name 'log.*' \) -exec cat {} +; } |
    grep --count --fixed-strings -- "$1" || true
}

is_more_often() { (($(count "$1") > $2)); }

cause_failures() {
  local name cause before

  while read -r -u 3 name cause; do
    echo "failure: $name"
    before=$(count "$cause")
    host/failures.sh "$name"
    await is_more_often "$cause" "$before"
  done 3< <(python3 -c 'import check
for name, failure in check.EXPECTED["failures"].items(): print(name, failure["cause"])')
}

if [[ $1 == before-reboot ]]; then
  host/install.sh > /root/install.txt 2>&1 || { tail /root/install.txt; exit 1; }
  exec host/routine.sh before-reboot
fi

status=0
host/routine.sh after-reboot
./recording.py capture /root/recording routine
./check.py /root/recording routine || status=1

cause_failures
./recording.py capture /root/recording failures
./check.py /root/recording failures || status=1
exit $status
