"""Variants of the Debian image that reproduce the conditions of other systems with Debian's own packages.

Debian's SELinux policy is stricter than Fedora's, so `firewalld` adds a module:

- Podman may use any file, and conmon may write pod logs. Fedora confines neither.
- `ip` may open a pod's network namespace. Fedora does not confine the `ip` of a service like ours.
- A container may start with the host's shell, as on Fedora.
- firewalld is permissive, because Debian's policy forbids it to answer its own command line.

Pods stay confined. The master and worker run as `initrc_t`, Debian's counterpart of `unconfined_service_t`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

NUMBERS = (1, 2, 3)  # the last byte of a VM's MAC address, which selects its IP address
FIRST_CONTAINER_ID = 100_000


@dataclass(frozen=True)
class Variant:
    """Additions to the stock image. ``script`` runs last, on this machine, with the image's root directory as $1."""

    name: str
    packages: tuple[str, ...]
    files: Mapping[str, str] = field(default_factory=dict)
    script: str = ""
    kernel_options: str = ""


# The permissions of the profile in Ubuntu 25.04 and later: wg may open no file of its own outside /etc/wireguard.
_WG_PROFILE = """\
abi <abi/4.0>,
include <tunables/global>
profile wg /usr/bin/wg flags=(attach_disconnected) {
  include <abstractions/base>
  include <abstractions/nameservice-strict>
  capability net_admin net_bind_service,
  network netlink raw,
  network inet,
  network inet6,
  /etc/wireguard/{,**} rw,
  /usr/bin/wg mr,
}
"""
_NETPLAN = "network:\n  version: 2\n  ethernets:\n" + "".join(
    f"    vm{number}:\n"
    f"      match: {{macaddress: '52:54:00:00:00:0{number}'}}\n"
    f"      addresses: [192.0.2.1{number}/24]\n"
    "      routes: [{to: default, via: 192.0.2.1}]\n"
    "      accept-ra: false\n"
    "      link-local: []\n"
    "      optional: true\n"
    for number in NUMBERS
)
UFW = Variant(
    name="ufw",
    packages=("ufw", "netplan.io", "docker.io", "docker-cli"),
    files={"etc/apparmor.d/wg": _WG_PROFILE, "etc/netplan/50-vm.yaml": _NETPLAN},
    # While ufw is disabled, `ufw allow` only writes its files.
    script="""rm "$1"/etc/systemd/network/10-vm*; chmod 600 "$1"/etc/netplan/*
unshare --net chroot "$1" ufw allow 22/tcp
sed -i s/^ENABLED=no/ENABLED=yes/ "$1/etc/ufw/ufw.conf"
""",
)

# What Fedora's policy allows and Debian's does not. Containers keep their confinement.
_LIKE_FEDORA = """\
; Podman and conmon are unconfined there. They relabel and mount volumes, check labels, and write /var/log/pods.
(typeattributeset files_unconfined_type (podman_t))
(allow podman_t security_t (dir (search)))
(allow podman_t security_t (file (open read write)))
(allow podman_t security_t (security (check_context)))
(allow podman_t urandom_device_t (chr_file (open read)))
(allow podman_conmon_t initrc_var_log_t (dir (search write add_name remove_name)))
(allow podman_conmon_t initrc_var_log_t (file (create open getattr append write rename unlink)))
; Podman hides the mounts under /sys/kernel from a pod with a user namespace, such as a build's.
(allow podman_t filesystem_type (filesystem (unmount)))
; A service's `ip` stays unconfined there. It opens /proc/PID/ns/net of a pod, and configures that namespace.
(allow ifconfig_t container_domain (dir (search)))
(allow ifconfig_t container_domain (file (read)))
(allow ifconfig_t container_domain (lnk_file (read)))
(allow ifconfig_t self (capability (sys_ptrace)))
(allow ifconfig_t self (cap_userns (sys_ptrace net_admin)))
; Any program can be an entry point there. The proxy and the builder start with the host's shell.
(allow container_domain shell_exec_t (file (entrypoint)))
; Debian's policy forbids firewalld to answer its own command line.
(typepermissive firewalld_t)
"""
_CONNECTIONS = {
    f"etc/NetworkManager/system-connections/vm{number}.nmconnection": (
        f"[connection]\nid=vm{number}\ntype=ethernet\n[ethernet]\nmac-address=52:54:00:00:00:0{number}\n"
        f"[ipv4]\nmethod=manual\naddress1=192.0.2.1{number}/24,192.0.2.1\n[ipv6]\nmethod=disabled\n"
    )
    for number in NUMBERS
}
FIREWALLD = Variant(
    name="firewalld",
    packages=("firewalld", "network-manager", "selinux-policy-default", "policycoreutils", "selinux-utils"),
    files={"root/local.cil": _LIKE_FEDORA, **_CONNECTIONS},
    script="""chmod 600 "$1"/etc/NetworkManager/system-connections/*; rm -f "$1/.autorelabel"
chroot "$1" systemctl -q disable systemd-networkd systemd-networkd.socket
sed -i s/^SELINUX=.*/SELINUX=enforcing/ "$1/etc/selinux/config"
chroot "$1" semodule -n -i /root/local.cil
chroot "$1" setfiles -m -F /etc/selinux/default/contexts/files/file_contexts /
""",
    kernel_options="security=selinux",
)

# The container's root is a copy of the VM's, without a kernel and with shifted owners. chown clears set-ID bits.
LXC = Variant(
    name="lxc",
    packages=("lxc", "lxcfs", "uidmap"),
    script=f"""cd "$1"; mkdir -p var/lib/lxc/node/rootfs
tar -c --exclude=./var/lib/lxc --exclude=./boot --exclude=./usr/lib/modules . | tar -x -C var/lib/lxc/node/rootfs
chroot . systemctl -q mask lxc-net
cd var/lib/lxc/node/rootfs; chroot . systemctl -q mask lxc lxc-net lxc-monitord lxcfs
special=$(find . -type f -perm /6000 -printf 'chmod %m %p\\n')
find . -printf '%U %G\\n' | sort -u | while read user group; do
  chown -hR --from=$user:$group $((user + {FIRST_CONTAINER_ID})):$((group + {FIRST_CONTAINER_ID})) .
done
echo "$special" | sh -e
""",
)

# Raspberry Pi OS has no Landlock, and its firmware turns the memory cgroup off. Git sources need git.
NO_LANDLOCK = "lsm=lockdown,yama,apparmor"
MINIMAL_KERNEL = Variant(
    name="minimal",
    packages=("git",),
    files={"boot/firmware/cmdline.txt": "console=tty1 rootwait\n", "etc/rpi-issue": ""},
    kernel_options=f"{NO_LANDLOCK} cgroup_disable=memory",
)
