#!/bin/sh
# Serves Podman's Docker-compatible API on podman.sock in the current directory, and prepares rootfs/ for containers
# that borrow /usr from the host. Run it with mounts and processes of its own, so that nothing stays behind.
set -eu
mount -t tmpfs none /run
mount -t tmpfs none /var/lib
# crun does not work on a host that has both versions of cgroups.
mount -t cgroup2 none /sys/fs/cgroup
cat > containers.conf <<END
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
cgroups = "disabled"
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
END
mkdir -p rootfs/usr
for directory in bin lib lib64; do ln -s "usr/$directory" "rootfs/$directory"; done
export CONTAINERS_CONF="$PWD/containers.conf" STORAGE_DRIVER=vfs
tar -C rootfs -c . | podman import - shell
exec podman system service --time 0 "unix://$PWD/podman.sock"
