# Gives a node its own copy of what Kubernetes writes. Runs in the node's mount namespace. $1: directory for its logs.
set -e
for dir in etc opt; do
    mkdir -p /run/layers/$dir/upper /run/layers/$dir/work
    mount -t overlay overlay -o lowerdir=/$dir,upperdir=/run/layers/$dir/upper,workdir=/run/layers/$dir/work /$dir
done
for dir in /etc/cni /etc/kubernetes /etc/overlay /opt/cni; do
    mkdir -p $dir
    mount -t tmpfs -o mode=755 tmpfs $dir
done
mount --bind "$1" /var/log
rmdir /var/lib/overlay
mkdir /etc/cni/net.d /opt/cni/bin
cp /usr/lib/cni/{loopback,bridge,host-local} /opt/cni/bin
# The kubelet sets these for the whole machine. It gets plain files instead.
for key in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
    cat /proc/sys/$key > /run/layers/${key##*/}
    mount --bind /run/layers/${key##*/} /proc/sys/$key
done
echo 1 > /proc/sys/net/ipv4/ip_forward
echo 1 > /proc/sys/net/ipv6/conf/all/forwarding
