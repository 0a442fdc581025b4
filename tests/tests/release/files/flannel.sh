# Sets up a node as flannel's VXLAN backend does for both IP families: devices, routes, firewall rules, annotations and
# CNI configuration. $1: the node's number, $2: the number of nodes.
set -eu -o pipefail
own=$1
# Node nN has the addresses 192.168.77.N and fd77::N.
cidr() { kubectl get node "n$1" -o "jsonpath={.spec.podCIDRs[$2]}"; }
mac() { echo "5a:f1:00:00:0$2:0$1"; }
vtep() { if [ "$2" = 0 ]; then echo "192.168.77.$1"; else echo "fd77::$1"; fi; }
devices=(flannel.1 flannel-v6.1) lengths=(32 128) tools=(iptables ip6tables)
clusters=(10.244.0.0/16 fd44::/56) multicast=(224.0.0.0/4 ff00::/8) mtus=(1450 1430)

for family in 0 1; do
    device=${devices[family]} cluster=${clusters[family]} pods=$(cidr "$own" $family)
    ip link add "$device" address "$(mac "$own" $family)" mtu "${mtus[family]}" type vxlan id 1 dstport 8472 nolearning \
        local "$(vtep "$own" $family)" dev eth0
    ip address add "${pods%/*}/${lengths[family]}" dev "$device"
    ip link set "$device" up
    for other in $(seq "$2" | grep -vx "$own"); do
        remote=$(cidr "$other" $family)
        ip neighbour add "${remote%/*}" lladdr "$(mac "$other" $family)" dev "$device" nud permanent
        bridge fdb add "$(mac "$other" $family)" dev "$device" self dst "$(vtep "$other" $family)"
        ip route add "$remote" via "${remote%/*}" dev "$device" onlink
    done
    "${tools[family]}-restore" --noflush <<RULES
*nat
:FLANNEL-POSTRTG -
-A POSTROUTING -j FLANNEL-POSTRTG
-A FLANNEL-POSTRTG -m mark --mark 0x4000/0x4000 -j RETURN
-A FLANNEL-POSTRTG -s $pods -d $cluster -j RETURN
-A FLANNEL-POSTRTG -s $cluster -d $pods -j RETURN
-A FLANNEL-POSTRTG ! -s $cluster -d $pods -j RETURN
-A FLANNEL-POSTRTG -s $cluster ! -d ${multicast[family]} -j MASQUERADE --random-fully
-A FLANNEL-POSTRTG ! -s $cluster -d $cluster -j MASQUERADE --random-fully
COMMIT
*filter
:FLANNEL-FWD -
-A FORWARD -j FLANNEL-FWD
-A FLANNEL-FWD -s $cluster -j ACCEPT
-A FLANNEL-FWD -d $cluster -j ACCEPT
COMMIT
RULES
done

prefix=flannel.alpha.coreos.com
kubectl annotate node "n$own" $prefix/backend-type=vxlan $prefix/kube-subnet-manager=true \
    $prefix/public-ip="$(vtep "$own" 0)" $prefix/backend-data="{\"VNI\":1,\"VtepMAC\":\"$(mac "$own" 0)\"}" \
    $prefix/public-ipv6="$(vtep "$own" 1)" $prefix/backend-v6-data="{\"VNI\":1,\"VtepMAC\":\"$(mac "$own" 1)\"}"

# flannel's CNI plugin only delegates to `bridge`.
cat > /opt/cni/bin/flannel <<PLUGIN
#!/bin/sh
exec /opt/cni/bin/bridge <<DELEGATE
{"cniVersion": "0.3.1", "name": "cbr0", "type": "bridge", "mtu": 1430, "isGateway": true, "isDefaultGateway": true,
 "hairpinMode": true, "ipMasq": false, "ipam": {"type": "host-local",
 "ranges": [[{"subnet": "$(cidr "$own" 0)"}], [{"subnet": "$(cidr "$own" 1)"}]],
 "routes": [{"dst": "${clusters[0]}"}, {"dst": "${clusters[1]}"}]}}
DELEGATE
PLUGIN
chmod +x /opt/cni/bin/flannel
echo '{"name": "cbr0", "cniVersion": "0.3.1", "plugins": [{"type": "flannel"}]}' > /etc/cni/net.d/10-flannel.conflist
