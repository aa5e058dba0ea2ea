"""Mistakes that administrators make, and harmless changes around them. No script injects an error message."""

from __future__ import annotations

from dataclasses import dataclass

from tests.mutations.items import Item, file, package, packaged_file, unit
from tests.mutations.triggers import (
    API_PORT,
    BACKUP,
    BACKUP_TO_SERVER,
    COROSYNC,
    CT_START,
    PMXCFS,
    REPLICATION_IN,
    REPLICATION_OUT,
    SSHD,
    VM_START,
    Trigger,
    is_active,
    restart,
)


@dataclass(frozen=True, slots=True)
class Mutation:
    """A fault. The seed picks one of its *variants*, which are shell scripts with the item's name in ``$ITEM``."""

    name: str
    item: Item
    trigger: Trigger
    variants: tuple[str, ...]


def _mutation(name: str, item: Item, trigger: Trigger, *variants: str) -> Mutation:
    return Mutation(name, item, trigger, variants)


def _edit(script: str) -> str:
    return f'edit $ITEM "{script}"'


def _append(line: str) -> str:
    return f'printf "{line}\\n" >>$ITEM'


def _write(*lines: str) -> str:
    return "write $ITEM " + " ".join(f'"{line}"' for line in lines)


def _override(service: str) -> Item:
    return file(f"/etc/systemd/system/{service}.service.d/override.conf")


def _masked(service: str, trigger: Trigger) -> Mutation:
    return _mutation(f"{service}-masked", unit(service, restore="unmask"), trigger, "systemctl mask $ITEM")


def _removed(name: str, trigger: Trigger) -> Mutation:
    return _mutation(f"{name}-removed", package(name), trigger, "remove_package $ITEM")


_DELETE, _EMPTY, _RENAME, _NOT_EXECUTABLE = "rm -r $ITEM", ": >$ITEM", "mv $ITEM /opt/moved", "chmod -x $ITEM"
_LIBRARIES = "usr/lib/*-linux-gnu"
_COROSYNC_CONF = file("/etc/corosync/corosync.conf", "the local corosync.conf on $NODE differs")
_SSHD_CONFIG, _SSHD_DROP_IN = file("/etc/ssh/sshd_config"), file("/etc/ssh/sshd_config.d/hardening.conf")
_STORAGE_CFG = file("/etc/pve/storage.cfg", "storage.cfg")
_VM_CONF = file("/etc/pve/nodes/$NODE/qemu-server/$VM.conf", "configuration of guest $VM")
_CT_CONF = file("/etc/pve/nodes/$NODE/lxc/$CT.conf", "configuration of guest $CT")
_HOOKSCRIPT = file("/var/lib/vz/snippets/hook.sh", "script 'local:snippets/hook.sh'")
_RELOAD_SSHD = "; systemctl reload ssh; sleep 0.5"

# fmt: off
_FILES = (
    _mutation("corosync-conf", _COROSYNC_CONF, COROSYNC,
              _edit("0,/^}/{/^}/d}"), _edit("s/secauth: on/crypto_cipher: aes512/"),
              _edit("s|debug: off|to_logfile: yes\\n  logfile: /var/log/cluster/corosync.log|")),
    _mutation("corosync-authkey", file("/etc/corosync/authkey"), COROSYNC, _DELETE, _EMPTY),
    _mutation("corosync-options", file("/etc/default/corosync"), COROSYNC,
              _append("COROSYNC_OPTIONS=-d"), _append("COROSYNC_OPTIONS='-c /etc/corosync/test.conf'")),
    _mutation("corosync-uidgid", file("/etc/corosync/uidgid.d/monitoring"), COROSYNC,
              _write("uidgid {", "  uid: nagios", "}")),
    _mutation("corosync-state-directory", file("/var/lib/corosync"), COROSYNC, _DELETE),
    _mutation("ssh-client-option", file("/etc/ssh/ssh_config"), REPLICATION_OUT,
              _append("    ServerAliveIntervall 30"), _append("    Ciphers blowfish-cbc,arcfour")),
    _mutation("ssh-client-drop-in", file("/etc/ssh/ssh_config.d/site.conf"), REPLICATION_OUT,
              _write("Port 2200"), _write("PubkeyAuthentication no")),
    _mutation("ssh-root-config", file("/root/.ssh/config"), REPLICATION_OUT,
              _write("IdentityFile /root/.ssh/git", "IdentitiesOnly yes"), _write("Ciphers aes128-cbc")),
    _mutation("ssh-root-key-lost", file("/root/.ssh/id_rsa"), REPLICATION_OUT, _DELETE, _EMPTY),
    _mutation("sshd-allowed-users", _SSHD_CONFIG, REPLICATION_IN,
              _append("AllowUsers root@10.*.0.254") + _RELOAD_SSHD,
              _append("Match Address $SOURCE_ADDRESS\\n  PermitRootLogin no") + _RELOAD_SSHD),
    _mutation("sshd-key-types", _SSHD_DROP_IN, REPLICATION_IN,
              _write("PubkeyAcceptedAlgorithms ssh-ed25519") + _RELOAD_SSHD,
              _write("RequiredRSASize 4096") + _RELOAD_SSHD),
    _mutation("sshd-syntax", _SSHD_CONFIG, SSHD, _append("PermitRootLogin maybe"), _append("ClientAliveIntervall 60")),
    _mutation("hosts-deny", file("/etc/hosts.deny"), REPLICATION_IN, _append("sshd: $SOURCE_ADDRESS")),
    _mutation("pam-access", file("/etc/security/access.conf"), REPLICATION_IN, _append("\\055:root:$SOURCE_ADDRESS")),
    _mutation("migration-network", file("/etc/pve/datacenter.cfg", "datacenter.cfg"), REPLICATION_OUT,
              _append("migration: secure,network=10.99.0.0/24")),
    _mutation("storage-section-lost", _STORAGE_CFG, VM_START, _edit("/^dir: images/,/^\\$/d")),
    _mutation("storage-renamed", _STORAGE_CFG, CT_START, _edit("s/^zfspool: local-zfs/zfspool: tank/")),
    _mutation("storage-restricted", _STORAGE_CFG, VM_START,
              _edit("s/^dir: images/&\\n\\tdisable/"), _edit("s/^dir: images/&\\n\\tnodes $SOURCE/")),
    _mutation("storage-path", _STORAGE_CFG, VM_START, _edit("s|/srv/images|/srv/image|")),
    _mutation("storage-pool", _STORAGE_CFG, CT_START, _edit("s|rpool/data|rpool/date|")),
    _mutation("backup-server-name", _STORAGE_CFG, BACKUP_TO_SERVER, _edit("s/server pbs/server pbs.invalid/")),
    _mutation("backup-password", file("/etc/pve/priv/storage/vault.pw"), BACKUP_TO_SERVER, _DELETE),
    _mutation("vm-disk-name", _VM_CONF, VM_START, _edit("s/disk-0/disk-1/"), _edit("s/^scsi0: images/scsi0: image/")),
    _mutation("vm-iso-deleted", file("/var/lib/vz/template/iso/debian.iso", "local:iso/debian.iso"), VM_START,
              _DELETE, _RENAME),
    _mutation("vm-hookscript-edited", _HOOKSCRIPT, VM_START, _append("fi"), _edit("s/logger/loger/")),
    _mutation("vm-hookscript-settings", file("/etc/default/guest-hook"), VM_START, _DELETE, _edit("s/TAG=/TAG = /")),
    _mutation("bridge-without-vlans", file("/etc/network/interfaces"), VM_START, _edit("/bridge-vlan-aware/d")),
    _mutation("ct-hook-line", _CT_CONF, CT_START, _edit("s|/usr/local/bin/ct-hook|/usr/local/sbin/ct-hook|")),
    _mutation("ct-release-file", file("/rpool/data/subvol-$CT-disk-0/etc/debian_version", "/etc/debian_version"),
              CT_START, _EMPTY, _write("trixie")),
)

_PERMISSIONS = (
    _mutation("ssh-root-key-mode", file("/root/.ssh/id_rsa"), REPLICATION_OUT, "chmod 644 $ITEM", "chmod 770 $ITEM"),
    _mutation("ssh-drop-in-owner", file("/etc/ssh/ssh_config.d/keepalive.conf"), REPLICATION_OUT,
              "chown 1000 $ITEM", "chmod 666 $ITEM"),
    _mutation("ssh-host-key-mode", file("/etc/ssh/ssh_host_ed25519_key"), SSHD, "chmod 644 $ITEM"),
    _mutation("vm-hookscript-mode", _HOOKSCRIPT, VM_START, _NOT_EXECUTABLE),
    _mutation("ct-hook-mode", file("/usr/local/bin/ct-hook"), CT_START, _NOT_EXECUTABLE),
    _mutation("corosync-program-mode", packaged_file("/usr/sbin/corosync"), COROSYNC, _NOT_EXECUTABLE),
    _mutation("pveproxy-program-mode", packaged_file("/usr/bin/pveproxy"), restart("pveproxy"), _NOT_EXECUTABLE),
    _mutation("pmxcfs-program-mode", packaged_file("/usr/bin/pmxcfs"), PMXCFS, _NOT_EXECUTABLE),
)

_PACKAGES = (
    _removed("corosync", COROSYNC),
    _removed("libknet1t64", COROSYNC),
    _removed("libstatgrab10t64", COROSYNC),
    _removed("libfuse3-4", PMXCFS),
    _removed("pve-ha-manager", restart("pve-ha-lrm")),
    _removed("zstd", BACKUP),
    _mutation("libknet-downgraded", package("libknet1t64"), COROSYNC,
              f"install_version $ITEM '~old1' 'rm {_LIBRARIES}/kronosnet/crypto_*'"),
    _mutation("libnozzle-upgraded", package("libnozzle1t64"), COROSYNC,
              f"install_version $ITEM +b1 'cd {_LIBRARIES}; mv libnozzle.so.1 libnozzle.so.2; rm libnozzle.so.1.*'"),
    _mutation("pve-manager-upgraded", package("pve-manager"), restart("pvescheduler"),
              "install_version $ITEM -1 'sed -i s/lab.pve.replication/lab.pve.jobs/ usr/bin/pvescheduler'"),
    _mutation("pve-cluster-downgraded", package("pve-cluster"), PMXCFS,
              "install_version $ITEM '~rc1' 'sed -i s/pmxcfs.main/pmxcfs.server/ usr/bin/pmxcfs'"),
    _mutation("corosync-program-damaged", packaged_file("/usr/sbin/corosync"), COROSYNC, "truncate_copy $ITEM"),
    _mutation("watchdog-program-lost", packaged_file("/usr/sbin/watchdog-mux"), restart("watchdog-mux"), _DELETE),
)

_UNITS = (
    _masked("corosync", COROSYNC),
    _masked("pvestatd", restart("pvestatd")),
    _masked("pve-ha-crm", restart("pve-ha-crm")),
    _mutation("pvescheduler-disabled", unit("pvescheduler", restore="enable"), is_active("pvescheduler"),
              "systemctl disable --now $ITEM"),
    _mutation("corosync-hardened", _override("corosync"), COROSYNC,
              _write("[Service]", "User=nobody"), _write("[Service]", "ProtectSystem=strict")),
    _mutation("corosync-isolated", _override("corosync"), COROSYNC, _write("[Service]", "PrivateNetwork=yes")),
    _mutation("pmxcfs-environment", _override("pve-cluster"), PMXCFS,
              _write("[Service]", "EnvironmentFile=/etc/default/pmxcfs"), _write("[Service]", "User=www-data")),
    _mutation("pveproxy-second-command", _override("pveproxy"), restart("pveproxy"),
              _write("[Service]", "ExecStart=/usr/bin/pveproxy start --debug")),
    _mutation("pvedaemon-dependency", _override("pvedaemon"), restart("pvedaemon"),
              _write("[Unit]", "Requires=mnt-nas.mount"), _write("[Unit]", "ConditionPathExists=/mnt/nas/ready")),
    _mutation("pvestatd-unit-copy", file("/etc/systemd/system/pvestatd.service"), restart("pvestatd"),
              _write("[Service]", "Nice=10"), _EMPTY),
    _mutation("pve-firewall-unit-edited", file("/usr/lib/systemd/system/pve-firewall.service"), restart("pve-firewall"),
              _edit("s|^ExecStart=.*|ExecStartPre=/usr/local/bin/load-ipsets\\n&|")),
    _mutation("port-taken", unit("dashboard", restore="disable --now"), API_PORT,
              "systemctl enable $ITEM; systemctl stop pveproxy; systemctl start $ITEM\n"
              "timeout 30 sh -c 'until ss -ltn | grep -q :8006; do sleep 0.2; done'"),
)
# fmt: on

MUTATIONS = (*_FILES, *_PERMISSIONS, *_PACKAGES, *_UNITS)

DECOYS = (
    (file("/etc/motd"), _append("Maintenance is on Friday.")),
    (file("/etc/cron.d/report"), _write("0 6 * * * root /usr/local/bin/report")),
    (file("/etc/logrotate.d/report"), _write("/var/log/report.log {", "  weekly", "}")),
    (file("/etc/apt/apt.conf.d/90no-recommends"), _write("APT::Install-Recommends false;")),
    (file("/etc/sysctl.d/swappiness.conf"), _write("vm.swappiness = 10")),
    (file("/root/.bashrc"), _append("alias ll='ls -l'")),
    (file("/etc/hosts"), _append("192.0.2.7 printer")),
    (file("/etc/pve/user.cfg"), _append("user:anna@pve:1:0::::::")),
    (file("/etc/pve/datacenter.cfg"), _edit("s/en-us/de/")),
    (_SSHD_CONFIG, _append("ClientAliveInterval 120")),
    (_VM_CONF, "qm set $VM --memory 768"),
    (package("htop"), "install_version $ITEM +b1 :"),
    (package("tmux"), "remove_package $ITEM"),
)
"""Harmless changes, each as its item and its script."""
