#!/usr/bin/env bash
# Run the real systemd in namespaces of its own, with only the units in ./units, and without a route
# out. When standard input is closed, no process, mount or cgroup is left.
# Usage, in a folder with etc/, srv/ and units/: systemd.sh CGROUP
set -euo pipefail

if [ $$ != 1 ]; then
    cgroup=$(findmnt --first-only --noheadings --types cgroup2 --output TARGET)/$1
    mkdir "$cgroup"
    trap 'find "$cgroup" -depth -type d -exec rmdir {} +' EXIT
    (
        echo $BASHPID > "$cgroup/cgroup.procs"
        exec unshare --cgroup --mount --net --pid --uts --ipc --fork --kill-child --mount-proc "$0"
    ) > systemd.log 2>&1 &
    echo $!
    cat > /dev/null
    pkill -KILL --parent $! || true
    wait
    exit
fi

ip link set lo up
for directory in /run /var /mnt; do
    mount -t tmpfs -o mode=755 tmpfs $directory
done
mkdir /var/{lib,log,tmp} /run/etc
cp -a /etc/. etc/. /run/etc
mount --bind /run/etc /etc
mount --bind srv /srv
# systemd would change these settings of the whole machine.
mount --bind -o ro /proc/sys /proc/sys
mount -t sysfs -o ro sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount --bind systemd.log /dev/console
mount --make-rshared /
for user in quorate quorate-worker; do
    useradd --system $user
done
exec env -i container=test SYSTEMD_UNIT_PATH="$PWD/units" SYSTEMD_GENERATOR_PATH=/run/none \
    /lib/systemd/systemd --unit=basic.target --log-target=console
