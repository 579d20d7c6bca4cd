#!/bin/bash
# Causes one of the failures in expected.toml, and repairs what later failures need.
# Usage: failures.sh NAME
set -euo pipefail
. "$(dirname "$0")/functions.sh"
. "$(dirname "$0")/infrastructure/failures.sh"
cd /

# Mounts a file system that has no free space. Usage: full_disk DIRECTORY OWNER
full_disk() {
  mkdir -p "$1"
  mount -t tmpfs -o size=256k,mode=700 none "$1"
  chown "$2" "$1"
  cat /dev/zero > "$1/filler" 2> /dev/null || true
}

# Restarts a unit with another line in its configuration, and then without it. Usage: misconfigure UNIT FILE LINE
misconfigure() {
  cp -p "$2" /run/saved.conf
  echo "$3" >> "$2"
  systemctl restart "$1" 2> /dev/null || true
  await has_ended "$1"

  cp -p /run/saved.conf "$2"
  systemctl reset-failed "$1"
  systemctl restart "$1"
}

# Uncaught exceptions of services.

python_service() { run_service invoices "$python uncaught"; }
python_thread() { run_service poller "$python thread"; }
java_service() { run_service ledger "$java uncaught"; }
java_out_of_memory() { run_service search-index "$java memory"; }
node_service() { run_service notifier "$node uncaught"; }
node_rejection() { run_service webhooks "$node rejection"; }
ruby_service() { run_service mailer "$ruby uncaught"; }
go_service() { run_service exporter "$programs/go-jobs map"; }
go_deadlock() { run_service scheduler "$programs/go-jobs deadlock"; }
rust_service() { run_service resizer "$programs/rust-jobs unwrap" Environment=RUST_BACKTRACE=1; }
php_service() { run_service newsletter "$php uncaught"; }
perl_service() { run_service archiver "/usr/bin/perl $programs/jobs.pl"; }

# Uncaught exceptions in files.

python_file() { run_to_file prices "$python missing_file"; }
java_file() { run_to_file payroll "$java index"; }
node_file() { run_to_file sitemap "$node module"; }
ruby_file() { run_to_file statistics "$ruby division"; }
go_file() { run_to_file prober "$programs/go-jobs pointer"; }
rust_file() { run_to_file thumbnails "$programs/rust-jobs index"; }
php_file() { run_to_file discounts "$php division"; }
perl_file() { run_to_file reminders "perl $programs/jobs.pl"; }
c_segfault_file() { run_to_file scale "$programs/c-jobs pointer; true"; }

# Exceptions that a program logs.

python_logged() { run_service rates "$python logged"; }
python_requests() { run_to_file parcels "$python request"; }
asyncio_task() { run_service feeds "$python task"; }
sqlalchemy() { run_service orders "$python database"; }
pydantic() { run_service signups "$python validation"; }
django_first_exception() { get '/checkout?customer=ada&items=0'; }
django_second_exception() { get '/checkout?customer=nobody&items=1'; }
flask() { get /billing/tax/fr; }
java_logged() { run_service deliveries "$java logged"; }
ruby_logged() { run_service reservations "$ruby logged"; }
php_page() { get '/blog?function'; }
gunicorn_timeout() { get /report; }

# Units.

segfault() { run_service sensor "$programs/c-jobs pointer" LimitCORE=0; }
abort() { run_service thermostat "$programs/c-jobs assert" LimitCORE=0; }
start_timeout() { run_service warmup '/bin/sleep infinity' Type=notify TimeoutStartSec=1; }
watchdog() { run_service heartbeat '/bin/sleep infinity' WatchdogSec=1 LimitCORE=0; }
missing_executable() { run_service reports /opt/reports/bin/reports; }
restart_limit() { run_service tunnel /bin/true Restart=always; }

killed() {
  service queue 'ExecStart=/bin/sleep infinity' Type=exec
  systemctl start queue
  systemctl kill --signal=KILL queue
}

timer_job() {
  service offsite Type=oneshot 'ExecStart=/bin/tar -cf /mnt/offsite/etc.tar /etc'
  printf '[Timer]\nOnActiveSec=1ms\nAccuracySec=1ms\n' > /etc/systemd/system/offsite.timer
  systemctl start offsite.timer
}

template_instance() {
  service backup@ Type=oneshot 'ExecStart=/bin/cp -r /srv/volume-%i /var/backups'
  ! systemctl start backup@1 2> /dev/null
}

user_unit() {
  login 'mkdir -p .config/systemd/user
    printf "[Service]\nType=oneshot\nExecStart=/bin/ls /srv/notes\n" > .config/systemd/user/notes-sync.service
    systemctl --user daemon-reload
    ! systemctl --user start notes-sync 2> /dev/null'
}

failed_mount() {
  printf '[Mount]\nWhat=/srv/archive.img\nWhere=/mnt/archive\nType=ext4\n' > /etc/systemd/system/mnt-archive.mount
  ! systemctl start mnt-archive.mount 2> /dev/null
}

# Servers.

postgresql_backend_killed() {
  sql 'SELECT pg_sleep(600)' 2> /dev/null &
  local backend="SELECT pid FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(600)'"
  is_sleeping() { [[ $(sql "$backend") ]]; }
  await is_sleeping

  kill -KILL "$(sql "$backend")"
  await grep 'all server processes terminated' /var/log/postgresql/postgresql-15-main.log
  await sql 'SELECT 1'
}

postgresql_disk_full() {
  full_disk /srv/tablespace postgres
  sql "CREATE TABLESPACE small LOCATION '/srv/tablespace'"
  ! sql 'CREATE TABLE events TABLESPACE small AS SELECT generate_series(1, 100000)' 2> /dev/null
}

postgresql_wrong_password() {
  ! PGPASSWORD=outdated psql --host=127.0.0.1 --username=app shop 2> /dev/null
}

postgresql_configuration() {
  misconfigure postgresql@15-main /etc/postgresql/15/main/postgresql.conf 'shared_buffers = plenty'
}

redis_disk_full() {
  systemctl stop redis-server
  full_disk /var/lib/redis redis
  systemctl start redis-server
  redis-cli bgsave > /dev/null
  await grep 'Background saving error' /var/log/redis/redis-server.log

  rm /var/lib/redis/filler
}

redis_crash() {
  systemctl kill --kill-whom=main --signal=SEGV redis-server
  await grep 'REDIS BUG REPORT END' /var/log/redis/redis-server.log
}

nginx_upstream_down() {
  systemctl stop billing
  get /billing/tax/de
  systemctl start billing
}

nginx_worker_killed() { pkill -KILL --oldest --parent "$(< /run/nginx.pid)"; }

nginx_disk_full() {
  full_disk /var/lib/nginx/body www-data
  head --bytes=500000 /dev/zero | get /checkout --data-binary @- || true
  umount --lazy /var/lib/nginx/body
}

nginx_configuration() { misconfigure nginx /etc/nginx/nginx.conf 'worker_proceses 4;'; }

nginx_port_in_use() {
  misconfigure nginx /etc/nginx/sites-enabled/default 'server { listen 127.0.0.1:8000; }'
}

postfix_disk_full() {
  full_disk /var/spool/postfix/incoming postfix
  systemctl restart postfix@-
  printf 'Subject: Order\n\nThank you.\n' > /run/message
  ! curl --silent smtp://127.0.0.1 --mail-from shop@example.com --mail-rcpt deploy@localhost --upload-file /run/message
  umount --lazy /var/spool/postfix/incoming
}

postfix_configuration() { misconfigure postfix@- /etc/postfix/main.cf 'mail_owner = mailer'; }
sshd_configuration() { misconfigure ssh /etc/ssh/sshd_config 'PermitRootLogn no'; }

cron_syntax() {
  echo '61 * * * * root true' > /etc/cron.d/reports
  systemctl restart cron
}

# Samples of the kernel's lines.

kernel_out_of_memory() {
  kernel <<'END'
4 java invoked oom-killer: gfp_mask=0x140cca(GFP_HIGHUSER_MOVABLE|__GFP_COMP), order=0, oom_score_adj=0
6 oom-kill:constraint=CONSTRAINT_NONE,nodemask=(null),cpuset=/,mems_allowed=0,global_oom,task_memcg=/system.slice/search.service,task=java,pid=4211,uid=998
3 Out of memory: Killed process 4211 (java) total-vm:6210432kB, anon-rss:3702112kB, file-rss:0kB, shmem-rss:0kB, UID:998 pgtables:7644kB oom_score_adj:0
END
}

kernel_io_error() {
  kernel <<'END'
6 sd 1:0:0:0: [sdb] tag#12 Add. Sense: Unrecovered read error - auto reallocate failed
3 I/O error, dev sdb, sector 81203456 op 0x0:(READ) flags 0x0 phys_seg 1 prio class 2
END
}

kernel_file_system() {
  kernel <<'END'
2 EXT4-fs error (device sdb1): ext4_find_entry:1683: inode #131074: comm nginx: reading directory lblock 0
2 EXT4-fs (sdb1): Remounting filesystem read-only
END
}

kernel_raid() {
  kernel <<'END'
2 md/raid1:md0: Disk failure on sdb2, disabling device.
2 md/raid1:md0: Operation continuing on 1 devices.
END
}

kernel_segfault() {
  kernel <<'END'
6 convert[5120]: segfault at 0 ip 000055d0c4a011c9 sp 00007ffc1b2e4d50 error 4 in convert[55d0c4a01000+1000] likely on CPU 1 (core 1, socket 0)
END
}

"$1"
