#!/bin/sh
# Runs Docker on docker.sock in the current directory, and restarts it for each line that is written to the pipe `restart`.
# Run it with mounts, processes and a network of its own: it would use a system's containerd, and delete its bridge.
set -eu
mount -t tmpfs none /run
# containerd creates a directory here.
mount -t tmpfs none /opt
# With the first version of cgroups, containers would leave a directory in every controller.
mount -t cgroup2 none /sys/fs/cgroup
cat > daemon.json <<END
{
  "data-root": "$PWD/data", "exec-root": "/run/docker", "pidfile": "$PWD/docker.pid", "hosts": ["unix://$PWD/docker.sock"],
  "deprecated-key-path": "$PWD/key.json", "storage-driver": "vfs", "log-level": "error",
  "bridge": "none", "iptables": false, "ip-forward": false, "ip-masq": false
}
END
mkfifo restart
while true; do
    dockerd --config-file daemon.json &
    read -r _ < restart
    kill $!
    wait $!
done
