"""Tests that need their own kernel, in QEMU (`make test-vm`).

Each VM has one CPU, 2 GB of memory and no uplink. Delete `.tmp/roots/vm.*` to rebuild the images with Debian's newest
packages.

`ONLY=` selects from these parts, which use Debian 13 unless noted:

- `main_job`: the README's commands, Ingress changes and a reboot
- `confinement`: AppArmor, signals, `/dev/shm` and `doctor`
- `resources`: limits, resizing, OOM kills with swap enabled, and eviction
- `slow_host`: a stalled Podman, and a master that exceeds its start timeout
- `storage`: claims of both classes, LVM, a backup and restore, and pods that swap directories for symlinks
- `nfs`: NFS shares and classes with the kernel's server, the same swaps, and an outage of that server
- `network`: kernel WireGuard and a NetworkPolicy between two nodes
- `power`: the order of shutdown, and power loss while pods start
- `uninstall`: that nothing is left behind
- `debian12`, `testing`, `arm64`: one restricted pod behind a Service on that platform
- `full_disk`: power cuts while the disk under thin volumes fills up, on Debian 12; runs only when it is named
- `replicated`: replicated volumes; runs only when it is named

To save time, the images boot without an initramfs, CPU mitigations or address randomisation. They have Podman, HAProxy
and NFS preinstalled, and only the AppArmor profiles that affect containers.

These parts stand in for other systems (variants.py), and run only when they are named:

- `ufw` (Ubuntu): two nodes with ufw, netplan, Docker, and a profile for `wg` with the permissions of Ubuntu's; a move
  from Docker, with a power cut
- `firewalld` (Fedora, AlmaLinux, Rocky Linux): two nodes with firewalld, NetworkManager, and Debian's SELinux policy
  in enforcing mode
- `lxc` (Proxmox): a node in an unprivileged container with nesting
- `minimal_kernel` (Raspberry Pi OS): no Landlock, and no memory cgroup until the remedy is followed
"""
