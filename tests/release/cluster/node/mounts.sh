#!/usr/bin/env bash
# mounts.sh FOLDER COMMAND...
# Runs COMMAND with no write access to the host except for FOLDER, because a kubelet reconfigures its machine.
set -euo pipefail
folder=$1
shift
[[ $PPID == 1 && $(</proc/1/comm) == catatonit ]] || { echo "run this through cgroups.sh" >&2 && exit 1; }

for private in /run /var/lib /var/log /dev/shm; do mount -t tmpfs -o mode=755 tmpfs "$private"; done
mkdir /run/private /run/tmp
export TMPDIR=/run/tmp

replace() { # FILE CONTENT
    local copy=/run/private/${1//\//-}
    echo "$2" >"$copy"
    mount --bind "$copy" "$1"
}
replace /etc/hosts "127.0.0.1 localhost node"
replace /etc/resolv.conf ""

# Only the settings under /proc/sys/net are specific to the namespace, so the others are made read-only.
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
# The kubelet tries to write these settings unless they already have these values.
replace /proc/sys/vm/overcommit_memory 1
replace /proc/sys/vm/panic_on_oom 0
replace /proc/sys/kernel/panic 10
replace /proc/sys/kernel/panic_on_oops 1
replace /proc/sys/kernel/keys/root_maxkeys 1000000
replace /proc/sys/kernel/keys/root_maxbytes 25000000

# In a cgroup namespace, a new mount of a hierarchy shows only the cluster's own cgroup.
umount --lazy /sys
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
for controller in cpu cpuacct cpuset devices freezer pids; do
    hierarchy=$(cut -d: -f2 /proc/self/cgroup | grep -w "$controller")
    mkdir "/sys/fs/cgroup/$controller"
    mount -t cgroup -o "$hierarchy" cgroup "/sys/fs/cgroup/$controller"
done
mkdir /sys/fs/cgroup/memory
mount -o remount,bind,ro /sys/fs/cgroup

mount --bind "$folder" "$folder"
findmnt --list --noheadings --output TARGET | sort -u | while read -r target; do
    case $target in
    "$folder" | /run | /var/lib | /var/log | /dev | /dev/* | /proc | /proc/* | /sys/*) ;;
    *) ! mountpoint -q "$target" || mount -o remount,bind,ro "$target" ;; # a private mount may hide it
    esac
done
# The mounts were private until now, so this shares them with the pods and not with the machine.
mount --make-rshared /
cd "$folder"
exec "$@"
