"""The shipped runbooks on clusters in memory, and an operator's own beside them."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.runbooks.list_show_print_command import list_runbooks, printable_runbook, show_runbook
from pvefleet.runbooks.values import ImportsValue
from tests.support.device import Device
from tests.support.drain_stage import inhabited, with_ceph
from tests.support.fleets import fleet_of
from tests.support.forked import Ran, pvefleet
from tests.support.rehearsing import SHIPPED
from tests.support.replication_world import ReplicationWorld
from tests.support.runbooks import FRONT, with_a_dead_node
from tests.support.world import World

Command = Callable[..., Ran]


def offered(world: World) -> list[str]:
    return [one.command for one in list_runbooks(fleet_of(world), "en").runbooks if one.fits]


def without(world: World, *dead: str) -> World:
    for name in dead:
        world.kill(name)
    return world


def test_a_cluster_that_is_well_needs_none() -> None:
    assert offered(inhabited()) == []


@pytest.mark.slow
def test_a_dead_node_comes_before_what_follows_from_it() -> None:
    assert offered(with_a_dead_node()) == [
        "fab runbook.run lost-node --set node=pve02",
        "fab runbook.run node-does-not-boot --set node=pve02",
    ]
    assert offered(without(with_ceph(), "pve03")) == [
        "fab runbook.run lost-node --set node=pve03",
        "fab runbook.run node-does-not-boot --set node=pve03",
        "fab runbook.run ceph-dead-host --set node=pve03",
    ]


def test_a_rejected_key_offers_disk_full_which_starts_at_the_console() -> None:
    world = inhabited()
    world["pve03"].unreachable = UnreachableReason.AUTH_REJECTED

    def first_step(node: str) -> str:
        return (
            show_runbook(fleet_of(world), "disk-full", settings=[f"node={node}"], language="en").runbook.steps[0].title
        )

    assert offered(world) == ["fab runbook.run disk-full --set node=pve03"]
    assert (first_step("pve03"), first_step("pve01")) == ("Restore the SSH login", "Find what uses the space")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("full", "fails", "order"),
    [
        *((node, fails, ["disk-full", "replication-broken"]) for node in ("pve01", "pve02") for fails in (1, 5)),
        ("pve03", 5, ["replication-broken", "disk-full"]),
    ],
)
def test_a_full_pool_comes_before_a_job_that_has_an_end_there(full: str, order: list[str], fails: int) -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", tried=60, fails=fails, error="out of space")
    pool = "Name Type Status Total Used Available %\ntank zfspool active 1000 990 10 99.00%\n"
    world[full].overrides["room-storages"] = (0, pool, "")

    assert [one.split()[2] for one in offered(world)] == order


@pytest.mark.slow
def test_lost_quorum_has_one_for_each_kind_of_cluster() -> None:
    with_device = inhabited(2)
    with_device.device = Device()
    with_device.device.states.update(pve01="stopped")

    assert offered(without(inhabited(), "pve02", "pve03")) == ["fab runbook.run lost-quorum"]
    assert offered(without(inhabited(2), "pve02")) == ["fab runbook.run lost-quorum-two-nodes"]
    assert offered(without(with_device, "pve02")) == ["fab runbook.run lost-quorum-qdevice"]


def test_a_storage_that_is_not_online() -> None:
    world = inhabited()
    world["pve01"].overrides["room-storages"] = (
        0,
        "Name Type Status Total Used Available %\nnas nfs inactive 0 0 0 0.00%\n",
        "",
    )

    assert offered(world) == ["fab runbook.run storage-hangs --set storage=nas"]


def test_the_native_commands_move_what_the_failover_would() -> None:
    steps = show_runbook(fleet_of(with_a_dead_node()), "lost-node", settings=(), language="en").runbook.steps

    (step,) = (one for one in steps if one.ours and one.ours[0][0] == "guest.failover")
    assert [str(one) for one in step.native] == [
        "pve03# pvesr disable 200-0",
        "pve03# ! corosync-quorumtool -l | grep -qE ' pve02( |$)' && zfs list rpool/data/vm-200-disk-0 && "
        "! zfs list -o name,keystatus rpool/data/vm-200-disk-0 | grep -w unavailable && "
        f"! pgrep -af '{ImportsValue(('200',))}' && "
        "mv -n /etc/pve/nodes/pve02/qemu-server/200.conf /etc/pve/nodes/pve03/qemu-server/200.conf",
        "pve03# qm start 200",
    ]
    assert "for lack of a replica or of capacity: 201" in repr(steps)


@pytest.mark.slow
@pytest.mark.parametrize("name", SHIPPED)
def test_both_languages_print_the_same_commands_and_a_shell_takes_them(name: str) -> None:
    fleet = fleet_of(with_ceph())
    english, french = (
        [
            one.line
            for copy in printable_runbook(fleet, name, settings=(), language=language).copies
            for step in copy.steps
            for one in (*step.native, *(it.test for it in (*step.when, *step.before, *step.after)))
        ]
        for language in ("en", "fr")
    )

    assert english == french != []
    assert (Path(__file__).parents[2] / f"runbooks/{name}.fr.md").exists()
    assert subprocess.run(["sh", "-n"], input="\n".join(english), text=True, check=False).returncode == 0


@pytest.fixture
def command(tmp_path: Path) -> Command:
    """Of an operator none of whose nodes answers."""
    nodes = "".join(f'clusters.one.nodes.pve0{number}.address = "127.0.0.1:{number}"\n' for number in (1, 2, 3))
    (tmp_path / "hosts.toml").write_text(nodes)
    (tmp_path / "runbooks").mkdir()
    places = {"HOME": tmp_path, "PVEFLEET_HOSTS": tmp_path / "hosts.toml", "PVEFLEET_STATE": tmp_path / "state"}
    return partial(pvefleet, **{name: str(place) for name, place in places.items()})


def test_lint_finds_no_mistake_in_them(command: Command) -> None:
    said = json.loads(command("runbook.lint", "--json").out)

    assert (said["exit_code"], said["files"], said["mistakes"]) == (0, 2 * len(SHIPPED), [])


def test_lint_finds_what_does_not_exist_and_what_a_translation_does_otherwise(command: Command, tmp_path: Path) -> None:
    ours = "fab cluster.stats\nfab cluster.status --jsn\nfab node.drain pve09"
    text = FRONT.format('fits = ["NOD-E-9999"]\n') + f"## a\n```sh\n{ours}\n```\n```console\npve07# true\n```\n"
    (tmp_path / "runbooks/own.md").write_text(text)
    (tmp_path / "runbooks/own.fr.md").write_text(text.replace("true", "false"))

    ran = command("runbook.lint", "own")

    assert ran.exit == 5
    for mistake in ("did you mean cluster.status?", "--jsn", "no node pve09", "no node pve07", "code NOD-E-9999"):
        assert mistake in ran.out
    assert "own.fr.md: line 8: the commands or conditions differ from own.md" in ran.out


def test_ones_own_takes_the_place_of_a_shipped_one_and_a_broken_one_hides_no_other(
    command: Command, tmp_path: Path
) -> None:
    (tmp_path / "runbooks/lost-node.md").write_bytes(
        (FRONT.format("") + "## Call\n").replace("\n", "\r\n").encode("utf-8-sig")
    )
    (tmp_path / "runbooks/broken.md").write_text("# no front matter")

    listed = json.loads(command("runbook.list", "--json").out)

    assert [one["name"] for one in listed["runbooks"] if one["own"]] == ["lost-node"]
    assert (len(listed["runbooks"]), len(listed["unreadable"])) == (len(SHIPPED), 1)
    assert "1. Call" in command("runbook.show", "lost-node", "--language", "fr").out


def test_it_prints_while_no_node_answers_and_runs_nothing(command: Command) -> None:
    printed = command("runbook.print", "lost-quorum")
    ran = command("runbook.run", "lost-node", "--set", "node=pve02", "--yes")

    assert (printed.exit, printed.out.count("\n# No quorum on pve0")) == (0, 2)
    assert "based on hosts.toml only" in printed.out
    assert ran.exit == 3
    assert "no changes were made: could not check whether pve01 has quorum" in " ".join(ran.err.split())


@pytest.mark.parametrize("task", ["run.report", "runbook.drill", "cluster.status"])
def test_a_page_says_so_while_no_node_answers(command: Command, task: str) -> None:
    ran = command(task, "--html")

    assert (ran.exit, "pve03" in ran.out, "Traceback" in ran.err) == (11, True, False)


def test_a_page_from_a_black_box_goes_by_the_jobs_and_says_so(command: Command) -> None:
    box = Path(__file__).parents[1] / "fixtures/offline/v1/blackbox.zip"

    page = command("runbook.print", "lost-node", "--set", "node=pve03", "--offline", str(box)).out

    assert "&& mv -n /etc/pve/nodes/pve03/lxc/105.conf /etc/pve/nodes/pve01/lxc/105.conf" in page
    assert "Could not read the ZFS pools of pve01, pve02, pve03." in page
