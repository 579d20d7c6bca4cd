#!/bin/sh
# Runs the command line $1 of the manual, which starts the image, then pushes a line with the token $2 and the program $3,
# and prints what the volume holds.
# To be run in an empty folder, with a network, mounts and processes of its own: nothing stays behind.
set -eu
ip link set lo up
mount -t tmpfs none /run
mount -t tmpfs none /var/lib
# crun takes no machine that has both versions of cgroups.
mount -t cgroup2 none /sys/fs/cgroup
# Podman's own limits are above what a test may have.
cat > containers.conf <<END
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
cgroups = "disabled"
[engine]
cgroup_manager = "cgroupfs"
END
export CONTAINERS_CONF="$PWD/containers.conf" STORAGE_DRIVER=vfs
sh -c "$1" >&2 &
until curl -fs --noproxy "*" --max-time 2 http://127.0.0.1:3100/ready; do
  kill -0 $!
  sleep 0.2
done
echo 'one line' | "$3" push --bearer-token "$2" --label app=image
podman stop --latest
zcat "$(podman volume inspect --format '{{.Mountpoint}}' logs)"/packs/*/*/*/*.gz
