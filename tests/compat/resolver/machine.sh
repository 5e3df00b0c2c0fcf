# machine.sh LICTOR ROOT: turns new namespaces of network, mounts and processes into a machine with an /etc of its own.
# systemd-resolved is below ROOT. The machine ends, with all its processes, when standard input does.
set -e
[ $$ = 1 ]
PATH=/run/bin:$PATH:/usr/sbin
ip link set lo up
# systemd-resolved asks no server while there is only a loopback.
ip link add outside type veth peer name inside
ip address add 192.0.2.53/24 dev outside
ip link set outside addrgenmode none
ip link set outside up
ip link set inside addrgenmode none
ip link set inside up

mount -t tmpfs none /run
cp -r "$(dirname "$0")/bin" /run/bin
touch /run/bin/lictor
mount --bind "$1" /run/bin/lictor
ln -s "$2" /run/resolved
mkdir -p /run/etc /run/systemd/resolve
cp /etc/ld.so.cache /run/etc
mount --bind /run/etc /etc
cd /etc
mkdir -p bind dnsmasq.d lictor.d systemd/resolved.conf.d unbound/unbound.conf.d
printf '%s:x:0:0::/:/bin/sh\n' root nobody systemd-resolve >passwd
echo '127.0.0.1 localhost' >hosts
echo 'hosts: files dns' >nsswitch.conf
echo 'nameserver 127.0.0.1' >resolv.conf
echo 'service { name = "web", address = "10.0.0.11" }' >lictor.d/web.hcl

# The resolvers forward to `upstream`, which stands for the rest of the world and knows no name.
printf '%s\n' listen-address=192.0.2.53 bind-interfaces no-resolv 'address=/#/' >upstream.conf
printf '%s\n' listen-address=127.0.0.1 bind-interfaces no-resolv server=192.0.2.53 conf-dir=/etc/dnsmasq.d >dnsmasq.conf
printf '%s\n' '[Resolve]' FallbackDNS=192.0.2.53 LLMNR=no MulticastDNS=no >systemd/resolved.conf
cat >unbound/unbound.conf <<END
server:
    username: ""
    use-syslog: no
    trust-anchor: ". DS 20326 8 2 E06D44B80B8F1D39A95C0B0D7C65D08458E880409BBC683457104237C7F8EC8D"
forward-zone:
    name: "."
    forward-addr: 192.0.2.53
include-toplevel: "/etc/unbound/unbound.conf.d/*.conf"
END
printf 'include "/etc/bind/named.conf.%s";\n' options local >bind/named.conf
touch bind/named.conf.local
cat >bind/named.conf.options <<END
options {
    directory "/run";
    listen-on { 127.0.0.1; };
    dnssec-validation auto;
    forward only;
    forwarders { 192.0.2.53; };
};
END
systemctl restart upstream
echo ready
read -r _
