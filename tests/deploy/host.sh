#!/usr/bin/env bash
# Run containerd, the kubelet, kube-proxy and the scheduler until standard input is closed. Then no
# process, mount or cgroup is left, even if the caller was killed. host.py writes their settings.
# Usage, in the folder with the settings: host.sh CGROUP IMAGES.tar ADDRESS
set -euo pipefail
cgroup=$1 images=$2 address=$3

if [ $$ != 1 ]; then
    mapfile -t hierarchies < <(findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET)
    cgroups=("${hierarchies[@]/%//$cgroup}")
    trap 'find "${cgroups[@]}" -depth -type d -exec rmdir {} +' EXIT
    mkdir "${cgroups[@]}"
    # With cgroup v1, a new cpuset is empty.
    for file in /sys/fs/cgroup/cpuset/cpuset.{cpus,mems}; do
        [ ! -e "$file" ] || cat "$file" > "${file%/*}/$cgroup/${file##*/}"
    done
    # When process 1 of the namespace ends, the kernel kills the others, and waits for them.
    unshare --mount --pid --uts --ipc --fork --kill-child --mount-proc "$0" "$@"
    exit
fi

hostname host
mount --make-rshared /
# The programs have fixed paths in these directories.
mount -t tmpfs tmpfs /run
for directory in /var/lib /var/log; do
    mkdir -p "private$directory"
    mount --bind "private$directory" "$directory"
done
# The kubelet insists on these settings of the whole machine. It gets files in their place.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    name=${setting%=*}
    echo "${setting#*=}" > "private/${name##*/}"
    mount --bind "private/${name##*/}" "/proc/sys/$name"
done

start() {
    "$@" > "$1.log" 2>&1 &
}
start containerd --config containerd.toml
ctr --connect-timeout 60s --namespace k8s.io images import "$images"
start kubelet --kubeconfig config --config kubelet.json --node-ip "$address"
start kube-scheduler --kubeconfig config --leader-elect=false --secure-port 0
# With the zeros, it leaves the machine's settings alone.
start kube-proxy --kubeconfig config --proxy-mode iptables --masquerade-all --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
cat > /dev/null
