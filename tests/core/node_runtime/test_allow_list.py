"""The allow list keeps the settings that it knows, and withholds everything else."""

from __future__ import annotations

import pytest

from pvefleet.core.node_runtime.allow_list.files import check_file
from pvefleet.core.node_runtime.allow_list.lines import without_digits

VM, CT = "/etc/pve/nodes/a/qemu-server/100.conf", "/etc/pve/nodes/a/lxc/101.conf"
STORAGE, INTERFACES = "/etc/pve/storage.cfg", "/etc/network/interfaces"

ALLOWED = [
    (VM, "scsi0: local-zfs:vm-100-disk-0,discard=on,iothread=1,mbps_rd_max=40,size=8G"),
    (VM, "ide2: local:iso/Rescue Disk#2.iso"),
    (VM, "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0,tag=7"),
    (VM, "option-of-a-later-version: 1"),
    (VM, "boot: "),
    (VM, "meta: creation-qemu=10.0.2,ctime=1795000000,uid=abcdefghijklmnopqrst"),
    (VM, "[before-update]"),
    (VM, "#pvefleet restore test 0a1b removes guest 100 automatically"),
    (CT, "mp0: /srv/my data,mp=/data,backup=0"),
    (CT, "lxc.idmap = u 0 100000 65536"),
    (CT, "lxc.mount.entry: /dev/serial/by-id/usb-A+B dev/ttyUSB0 none bind,optional,create=file 0 0"),
    (STORAGE, "\tprune-backups keep-last=3,keep-daily=7\r"),
    ("/etc/corosync/corosync.conf", "  token: 3000"),
    ("/etc/fstab", "192.0.2.9:/export /mnt/nas nfs4 vers=4.2,_netdev 0 0"),
    ("/etc/ssh/sshd_config", "AuthorizedKeysFile /etc/ssh/pvefleet/authorized_keys.%u .ssh/authorized_keys"),
    ("/etc/ssh/sshd_config.d/site.conf", "Match User root Address 192.0.2.0/24"),
    ("/etc/pve/firewall/cluster.fw", "|IN SSH(ACCEPT) -source +dc/office -log nolog"),
]
WITHHELD = [
    (VM, "#root login%3A kiwi", "#<withheld>", None),
    (VM, "#Keep until kiwi", "#keep <withheld>", "#keep"),
    (VM, "description: kiwi%0A keep", "description: keep <withheld>", "description: keep"),
    (VM, "args: -spice kiwi", "args: <withheld>", None),
    (
        VM,
        "smbios1: uuid=1-2,serial=kiwi,base64=1",
        "smbios1: uuid=1-2,serial=<withheld>,base64=1",
        "smbios1: uuid=1-2,base64=1",
    ),
    (VM, "memory: 512 # kiwi", "memory: 512 #<withheld>", "memory: 512"),
    (VM, "memory: 512\rkiwi", "memory: <withheld>", None),
    (VM, "the login is kiwi", "<withheld>", None),
    (CT, "lxc.hook.mount: /bin/a kiwi", "lxc.hook.mount: /bin/a <withheld>", "lxc.hook.mount: /bin/a "),
    (CT, "lxc.environment.runtime: PIN=kiwi", "lxc.environment.runtime: <withheld>", None),
    (
        CT,
        "lxc.mount.entry: //nas/a mnt cifs rw,pass=kiwi",
        "lxc.mount.entry: //nas/a mnt cifs rw,pass=<withheld>",
        "lxc.mount.entry: //nas/a mnt cifs rw",
    ),
    (STORAGE, "\tapi-login kiwi", "\tapi-login <withheld>", None),
    (STORAGE, "\tkiwi", "\t<withheld>", None),
    (STORAGE, '\tencryption-key {"data":"kiwi"}', "\tencryption-key <withheld>", None),
    (
        "/etc/pve/user.cfg",
        "user:ann@pve:1:0::::a #kiwi:x:",
        "user:ann@pve:1:0::::<withheld>:x:",
        "user:ann@pve:1:0:::::x:",
    ),
    ("/etc/pve/datacenter.cfg", "http_proxy: http://ann:kiwi@proxy", "http_proxy: <withheld>", None),
    (
        "/etc/pve/firewall/100.fw",
        "IN ACCEPT -dport 22 # kiwi",
        "IN ACCEPT -dport 22 #<withheld>",
        "IN ACCEPT -dport 22",
    ),
    ("/etc/pve/corosync.conf", "  exec_ping: curl -u kiwi", "  exec_ping: <withheld>", None),
    (INTERFACES, "\tpost-up curl -u ops:kiwi", "\tpost-up <withheld>", None),
    (INTERFACES, "kiwi plum", "<withheld>", None),
    ("/etc/fstab", "https://dav.example.test/kiwi /mnt davfs rw 0 0", "<withheld>", None),
    ("/etc/fstab", "//ann:kiwi@nas/a /mnt cifs rw 0 0", "<withheld>", None),
    ("/etc/fstab", "//nas/a /mnt cifs user=ann%kiwi 0 0", "//nas/a /mnt cifs user=<withheld> 0 0", None),
    ("/etc/ssh/ssh_config", "Match exec kiwi", "<withheld>", None),
]


@pytest.mark.parametrize(("path", "text"), ALLOWED)
def test_allowed_line_is_kept_as_it_is(path, text):
    assert check_file(path, text.encode()) == ((text, text, ()),)


@pytest.mark.parametrize(("path", "text", "marked", "rest"), WITHHELD)
def test_other_text_is_withheld_and_a_second_check_changes_nothing(path, text, marked, rest):
    (line,) = check_file(path, text.encode())

    assert (without_digits(line.marked), line.rest) == (marked, rest)
    assert line.withheld
    assert "kiwi" not in "".join(line.withheld)
    assert check_file(path, line.marked.encode())[0].marked == line.marked


@pytest.mark.parametrize("path", ["/etc/hosts.allow", "/etc/pve/priv/storage.cfg", "/etc/network/if-up.d/interfaces"])
def test_file_of_an_unknown_format_is_withheld(path):
    assert check_file(path, b"address 192.0.2.1\n") is None


def test_equal_values_have_equal_placeholders():
    first, same, other = (line.marked for line in check_file(VM, b"args: a\nargs: a\nargs: b"))

    assert first == same != other
