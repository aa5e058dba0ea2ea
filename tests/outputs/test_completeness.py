"""Every program whose output pvefleet reads has cases with real output, or docs/tested.md says what it lacks."""

from __future__ import annotations

import re
from collections import defaultdict

import pytest

from tests.outputs.case import EMPTY, FAILING, ROWS, all_cases
from tests.outputs.inventory import PRODUCT, programs, programs_in
from tests.outputs.replay import FIXTURES

pytestmark = pytest.mark.slow

NOT_PARSED = {
    "ceph osd ls-tree",  # Only part of a printed command.
    *("ha-manager crm-command", "lxc-stop", "pct unlock", "poweroff", "qm unlock", "systemd-run", "zpool list"),
    *(f"systemctl {verb}" for verb in ("daemon-reload", "enable", "kill", "poweroff", "reload", "start", "stop")),
}
"""The inventory finds these programs, but pvefleet only uses their exit status or quotes their errors."""

IMPOSSIBLE = {
    ROWS: {"ha-manager remove", "ha-manager set", "zfs rename", "zpool import"},
    EMPTY: {
        *("ceph mon ok-to-stop", "ceph osd ok-to-stop", "ceph status", "corosync", "corosync-cmapctl"),
        *("corosync-qdevice-tool", "corosync-quorumtool", "df", "ipmitool lan", "kvm", "openssl pkey", "openssl x509"),
        *("pct status", "pvesm path", "pvesm status", "pveversion", "qm config", "qm status", "ssh", "ssh-keygen"),
        *("sshd", "systemctl is-active", "systemctl is-enabled", "timedatectl", "vgs", "zpool status"),
    },
    FAILING: {"pgrep"},
}
"""The programs that print nothing on success, that always have something to report, and that cannot fail."""


def missing_cases() -> dict[str, str]:
    """Return the kinds of cases that each program lacks, in the words of the manual."""
    covered = defaultdict(set)
    for _, case in all_cases():
        covered[case.subject].add(case.kind)
    gaps = {}
    for program in programs().keys() - NOT_PARSED:
        kinds = [kind for kind in IMPOSSIBLE if kind not in covered[program] and program not in IMPOSSIBLE[kind]]
        if kinds:
            gaps[program] = ", ".join(kinds) if covered[program] else "all"
    return gaps


def test_the_manual_lists_exactly_the_programs_that_lack_real_output() -> None:
    section = (PRODUCT.parent / "docs/tested.md").read_text().partition("\n## Native output\n")[2].partition("\n## ")[0]
    listed = {
        program: kinds
        for names, kinds in re.findall(r"^\| (`.*`) \| ([a-z, ]+) \|", section, re.MULTILINE)
        for program in re.findall(r"`(.+?)`", names)
    }

    gaps = missing_cases()

    read_in = {program: sorted(programs()[program]) for program in gaps.keys() - listed.keys()}
    assert listed == gaps, f"add cases to tests/outputs/cases, or update docs/tested.md; read in: {read_in}"


def test_every_exception_and_every_case_is_for_a_program_that_pvefleet_runs() -> None:
    named = {*NOT_PARSED, *(case.subject for _, case in all_cases())}.union(*IMPOSSIBLE.values())

    assert named - {""} <= programs().keys()


def test_every_capture_from_debian_is_replayed() -> None:
    replayed = {capture.file("cmd") for _, case in all_cases() for capture in case.captures}

    assert set(FIXTURES.glob("debian-*/*/*.cmd")) <= replayed


@pytest.mark.parametrize(
    ("shell", "read"),
    [
        ("lvchange -ay pve; lvs pve >/dev/null | cat", []),
        ('all=$(timeout -k 1 "$((5 * 2))" zfs list -H) || exit', ["zfs list"]),
        ("{ ip -4 route || echo failed; mdadm -D md0; } | awk '/a|b/ { print $1 }'", ["ip route", "mdadm"]),
        (
            'case $(qm status 1) in running | paused) qm stop 1 ;; *) echo "$(nft list ruleset)" ;; esac',
            ["nft", "qm status"],
        ),
        ('query() { flock /run/lock/x multipath -ll; }\nact() { mount -a; }\nact; x="a $(query) b"', ["multipath"]),
        ("for pool in $(zpool list -H); do zpool scrub $pool; done # not $(this)", ["zpool list"]),
        ("ZFS='flock /run/x zfs'\nsize=$($ZFS get used)", ["zfs get"]),
        ("ssh host sh -s <<'END'\nlsof -t /x | wc -l\nEND\nsh -c 'fuser /x' | cat", ["fuser", "lsof"]),
    ],
)
def test_the_inventory_finds_the_programs_whose_output_a_script_reads(shell: str, read: list[str]) -> None:
    assert sorted(programs_in(shell)) == read
