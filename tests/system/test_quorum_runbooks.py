"""lost-quorum and split-brain with HA and non-HA guests, each on shared and on replicated storage."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from lab.scenes import shell
from tests.support.rehearsals import RECOVERY_METHODS, Rehearsal, rehearsal
from tests.support.variants import SHARED, Guest, Variant

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]

RUNBOOKS = Path(__file__).parents[2] / "runbooks"
HA_GUESTS = Guest(200, "pve02", SHARED, ha=True), Guest(201, "pve02", replica="pve01", ha=True)
PLAIN_GUESTS = Guest(210, "pve03", SHARED), Guest(211, "pve03", replica="pve01")
TAKEN_OVER = (*HA_GUESTS, *PLAIN_GUESTS)
"""The guests that pve01 starts: rightly after a loss of quorum, and as second instances in a split brain."""
RESIDENT = Guest(220, "pve01", SHARED, ha=True)
CLUSTER = Variant({"guests": 0}, (*TAKEN_OVER, RESIDENT))
JOBS = ("201-0", "211-0")


def with_operator(name: str, directory: Path, actions: Mapping[str, Sequence[str]]) -> str:
    """Return the path of a copy of a runbook in which the manual steps with these titles run these lab lines."""
    text = (RUNBOOKS / f"{name}.md").read_text()
    for title, lines in actions.items():
        heading = f"## {title}\n"
        assert heading in text
        text = text.replace(heading, "\n".join((heading, "<!-- lab", *lines, "-->\n")))
    path = directory / f"{name}.md"
    path.write_text(text)
    return str(path)


def until(node: str, test: str) -> str:
    return f'{node}# timeout 120 sh -c "until {test}; do sleep 1; done"'


def running(guests: Iterable[Guest], node: str = "") -> list[str]:
    """Return lines that wait until each guest runs on *node*, or else on its original node, and is not migrating."""
    test = "qm status {0} | grep -q running && ! grep -q ^lock /etc/pve/local/qemu-server/{0}.conf"
    return [until(node or guest.node, test.format(guest.vmid)) for guest in guests]


def take_over_on_pve01() -> list[str]:
    move = "pve01# mv /etc/pve/nodes/{0}/qemu-server/{1}.conf /etc/pve/local/qemu-server/ && qm start {1}"
    moves = (move.format(guest.node, guest.vmid) for guest in PLAIN_GUESTS)
    # After a boot, pve-guests waits for quorum. It would then start a moved guest at the same time as the operator.
    return [until("pve01", "! systemctl -q is-active pve-guests"), *moves, *running(HA_GUESTS, "pve01")]


def no_process(guest: Guest, node: str) -> str:
    return f"{node}# ! pgrep -f 'kvm -[i]d {guest.vmid}'"


def recover_from_lost_quorum(rehearsed: Rehearsal, method: str, directory: Path) -> None:
    # The copy of /etc/pve on pve03 gets more changes than the survivor's, and would win.
    before = (
        *running(CLUSTER.guests),
        "pve03# systemctl stop pve-ha-lrm pve-ha-crm",
        "lab.partition pve03",
        until("pve03", "pvecm expected 1 && touch /etc/pve/stale"),
        "pve03# for n in $(seq 1500); do echo $n >/etc/pve/stale; done",
    )
    booted = until("pve01", "systemctl -q is-active pve-ha-lrm && corosync-quorumtool -s | grep -q Quorate:")
    after = ("lab.await-reset pve01", "lab.join", booted)
    actions = {
        "Recover the guests of the missing nodes": [
            *take_over_on_pve01(),
            *(f"pve01# pvesr disable {job}" for job in JOBS),
        ],
        "Move the guests back": [
            "pve01# test ! -e /etc/pve/stale",
            *(no_process(guest, guest.node) for guest in TAKEN_OVER),
            *running(CLUSTER.guests, "pve01"),
            *(until("pve01", f"pvesr enable {job} && pvesr run --id {job}") for job in JOBS),
            until("pve01", "grep -q 'pve02.: *.online' /etc/pve/ha/manager_status"),
            *(f"pve01# qm migrate {guest.vmid} {guest.node} --online --with-local-disks" for guest in TAKEN_OVER),
            *running(TAKEN_OVER),
        ],
    }
    path = with_operator("lost-quorum", directory, actions)

    replace(rehearsed, name=path, variant=Variant(before_fault=before, after_fault=after)).run(method)

    shell(rehearsed.lab, "pve03", "ls /root/old-pve.*/config.db")


def recover_from_split_brain(rehearsed: Rehearsal, method: str) -> None:
    split = (
        "pve01# systemctl start pve-ha-crm pve-ha-lrm",
        *take_over_on_pve01(),
        *running(TAKEN_OVER),
        "pve01# for id in 201 211; do echo DISCARDED >/dev/zvol/rpool/data/vm-$id-disk-0; done",
    )
    variant = Variant(settings=("node=pve01",), before_fault=tuple(running(CLUSTER.guests)), after_fault=split)

    replace(rehearsed, name="split-brain", variant=variant).run(method)

    gone = [no_process(guest, "pve01") for guest in TAKEN_OVER]
    rehearsed.product_lab.run_lines([*gone, *running(CLUSTER.guests), "pve01# test ! -e /etc/pve/alone"])


@pytest.mark.parametrize("method", RECOVERY_METHODS)
def test_returning_nodes_do_not_take_back_the_recovered_guests(
    method: str, tmp_path_factory: pytest.TempPathFactory
) -> None:
    with rehearsal("lost-quorum", tmp_path_factory.mktemp("lab"), CLUSTER) as rehearsed:
        assert len(rehearsed.markers) == len(CLUSTER.guests)
        recover_from_lost_quorum(rehearsed, method, tmp_path_factory.mktemp("runbook"))


@pytest.mark.parametrize("method", RECOVERY_METHODS)
def test_no_second_instance_survives_a_split_brain(method: str, tmp_path: Path) -> None:
    with rehearsal("split-brain", tmp_path, CLUSTER) as rehearsed:
        assert len(rehearsed.markers) == len(CLUSTER.guests)
        recover_from_split_brain(rehearsed, method)
