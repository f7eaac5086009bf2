#!/usr/bin/env bash
# cgroups.sh NAME COMMAND...
# Runs COMMAND in new namespaces, as a child of their process 1, and in new cgroups called NAME below the caller's.
# When COMMAND exits or SIGTERM arrives, all processes in those cgroups are killed and the cgroups are removed.
set -euo pipefail
name=$1
shift
cgroups=()

remove() {
    trap '' TERM INT HUP
    set +e
    # Killing unshare kills process 1 (--kill-child), which makes the kernel kill the whole PID namespace.
    for child in $(jobs -p); do kill -KILL "$child"; done 2>/dev/null
    for cgroup in "${cgroups[@]}"; do
        for _ in {1..600}; do
            [[ -d $cgroup ]] || break
            find "$cgroup" -depth -type d -delete 2>/dev/null || sleep 0.1
        done
        [[ ! -d $cgroup ]] || echo "could not remove the cgroup $cgroup" >&2
    done
}
trap remove EXIT
trap 'exit 143' TERM INT HUP

# The memory controller is omitted, so the cluster stays under the caller's memory limit.
for controller in cpu cpuacct cpuset devices freezer pids; do
    own=$(sed -nE "s/^[0-9]+:([a-z_]+,)*$controller(,[a-z_]+)*://p" /proc/self/cgroup)
    parent=/sys/fs/cgroup/$controller$own
    [[ -n $own && -w $parent/tasks ]] || { echo "no writable cgroup v1 hierarchy for $controller" >&2 && exit 1; }
    cgroups+=("$parent/$name")
    mkdir -p "$parent/$name" # cpu and cpuacct may be one hierarchy
    case $controller in
    cpu) echo 4096 >"$parent/$name/cpu.shares" ;; # by default, the cluster gets the CPU share of one process
    cpuset) for file in cpuset.cpus cpuset.mems; do cat "$parent/$file" >"$parent/$name/$file"; done ;;
    esac
done

(
    for cgroup in "${cgroups[@]}"; do echo "$BASHPID" >"$cgroup/cgroup.procs"; done
    exec unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc catatonit -- "$@"
) &
wait $!
