# Creates the cgroup for a node's pods. $1: the lab, $2: the node.
set -e
cd /sys/fs/cgroup
if [ -e cgroup.controllers ]; then
    mkdir -p "$1/$2"
    for dir in . "$1"; do
        sed 's/[^ ]\+/+&/g' "$dir/cgroup.controllers" > "$dir/cgroup.subtree_control"
    done
else
    for controller in */; do
        mkdir -p "$controller$1/$2"
    done
fi
