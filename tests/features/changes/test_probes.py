from pathlib import Path

import pytest

from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.core.failure_reason import first_specific_error
from pvefleet.facts.changes.items import ItemKind, Key, Transition, plain_value
from pvefleet.features.changes.describe import suspect_lines
from pvefleet.features.changes.differences import Change
from pvefleet.features.diagnosis.failing_objects import probes

LXC_GENERIC = """\
run_buffer: 571 Script exited with status 25
lxc_init: 845 Failed to run lxc.hook.pre-start for container "105"
__lxc_start: 2034 Failed to initialize container "105"
"""
LXC_DEBUG = """\
0 hostid 100000 range 65536
INFO     lsm - ../src/lxc/lsm/lsm.c:lsm_init_static:38 - Initialized LSM security driver AppArmor
DEBUG    utils - ../src/lxc/utils.c:run_buffer:560 - Script exec /usr/share/lxc/hooks/lxc-pve-prestart-hook 105 lxc \
pre-start produced output: unsupported debian version '14'

ERROR    utils - ../src/lxc/utils.c:run_buffer:571 - Script exited with status 25
"""
LXC_END = "TASK ERROR: startup for container '105' failed\n"
QEMU_END = """\
kvm: -netdev type=tap,id=net0,ifname=tap104i0: network script /usr/libexec/qemu-server/pve-bridge failed with status 512
TASK ERROR: start failed: QEMU exited with code 1
"""
SYSTEMD_END = """\
pveproxy.service: Control process exited, code=exited, status=255/EXCEPTION
pveproxy.service: Failed with result 'exit-code'.
Failed to start pveproxy.service - PVE API Proxy Server.
"""
PERL = "syntax error at /usr/share/perl5/PVE/Tools.pm line 3, at EOF"


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        (LXC_GENERIC + LXC_END, ""),
        (LXC_GENERIC + LXC_DEBUG + LXC_END, "unsupported debian version '14'"),
        (QEMU_END, ""),
        (f"no physical interface on bridge 'vmbr0'\n{QEMU_END}", "no physical interface on bridge 'vmbr0'"),
        (f"WARN: no efidisk configured!\nthe moon is full\n{QEMU_END}", "the moon is full"),
        ("TASK ERROR: storage 'local-lvm' does not exist", "storage 'local-lvm' does not exist"),
        (SYSTEMD_END, ""),
        (f"Starting pveproxy.service...\n{PERL}\nCompilation failed in require.\n{SYSTEMD_END}", PERL),
        ("Name  Type  Status\nlocal  dir  active", ""),
        ("debug1: No more authentication methods to try.\nroot@a: Permission denied", "root@a: Permission denied"),
    ],
)
def test_first_specific_error_skips_generic_lines(output, expected):
    assert first_specific_error(output.splitlines()) == expected


def test_first_specific_error_of_ssh_skips_its_banner():
    output = (Path(__file__).parents[2] / "fixtures/debian-13/ssh/changed-key.err").read_text()

    assert first_specific_error(output.splitlines()) == "Host key verification failed."


def test_no_probe_starts_a_guest():
    programs = {probe.argv[0] for kind in ObjectKind for probe in probes(Failure(kind, "1", ("a", "b")))}

    assert programs == {"pvesm", "journalctl", "ssh"}


def test_a_login_is_probed_on_both_nodes():
    source, target = probes(Failure(ObjectKind.LOGIN, "", ("pve01", "pve02")))

    assert (source.node, source.argv[-2], target.node) == ("pve01", "root@pve02", "pve02")


def test_a_suspect_shows_its_age_and_a_limited_number_of_former_lines():
    before = plain_value(f"line {number}" for number in range(8))
    change = Transition(Key(ItemKind.FILE, "/etc/hosts"), before, None, 100.0, 100.0, "agent")

    lines = suspect_lines([Change("pve02", change)], 130.0)

    assert lines[:2] == ("suspect: /etc/hosts on pve02: deleted (30s ago)", "  -line 0")
    assert lines[-1] == "  and 2 more lines"
