"""Test how the shipped runbooks are suggested, printed and linted, alone and together with an operator's runbooks."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.features.runbooks.list_show_print_command import list_runbooks, printable_runbook, show_runbook
from tests.support.drain_stage import make_ceph_world, make_drain_world
from tests.support.fleets import fleet_of
from tests.support.forked import ProcessResult, pvefleet
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World, make_storage_world
from tests.support.rehearsals import SHIPPED_RUNBOOKS
from tests.support.runbooks import FRONT_MATTER, with_a_dead_node

Command = Callable[..., ProcessResult]


def suggested_commands(world: World) -> list[str]:
    return [row.command for row in list_runbooks(fleet_of(world), "en").runbooks if row.fits]


def with_dead_nodes(world: World, *dead: str) -> World:
    for name in dead:
        world.kill(name)
    return world


@pytest.mark.slow
def test_no_runbook_is_suggested_for_a_healthy_cluster() -> None:
    assert suggested_commands(make_drain_world()) == []


@pytest.mark.slow
def test_lost_node_runbook_is_suggested_first_when_a_node_is_dead() -> None:
    assert suggested_commands(with_a_dead_node()) == [
        "fab runbook.run lost-node --set node=pve02",
        "fab runbook.run node-does-not-boot --set node=pve02",
    ]
    assert suggested_commands(with_dead_nodes(make_ceph_world(), "pve03")) == [
        "fab runbook.run lost-node --set node=pve03",
        "fab runbook.run node-does-not-boot --set node=pve03",
        "fab runbook.run ceph-dead-host --set node=pve03",
    ]


@pytest.mark.slow
def test_rejected_ssh_key_suggests_the_disk_full_runbook_starting_with_the_login_repair() -> None:
    world = make_drain_world()
    world["pve03"].unreachable = UnreachableReason.AUTH_REJECTED

    def first_step(node: str) -> str:
        return (
            show_runbook(fleet_of(world), "disk-full", settings=[f"node={node}"], language="en").runbook.steps[0].title
        )

    assert suggested_commands(world) == ["fab runbook.run disk-full --set node=pve03"]
    assert (first_step("pve03"), first_step("pve01")) == ("Restore the SSH login", "Find what uses the space")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("full", "fails", "order"),
    [
        *((node, fails, ["disk-full", "replication-broken"]) for node in ("pve01", "pve02") for fails in (1, 5)),
        ("pve03", 5, ["replication-broken", "disk-full"]),
    ],
)
def test_disk_full_runbook_is_suggested_before_the_replication_runbook_if_the_job_source_or_target_is_full(
    full: str, order: list[str], fails: int
) -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", tried=60, fails=fails, error="out of space")
    pool = "Name Type Status Total Used Available %\ntank zfspool active 1000 990 10 99.00%\n"
    world[full].overrides["room-storages"] = (0, pool, "")

    assert [suggestion.split()[2] for suggestion in suggested_commands(world)] == order


@pytest.mark.slow
def test_suggested_lost_quorum_runbook_depends_on_the_node_count_and_the_qdevice() -> None:
    with_device = make_drain_world(2)
    with_device.device = QDeviceModel()
    with_device.device.states.update(pve01="stopped")

    assert suggested_commands(with_dead_nodes(make_drain_world(), "pve02", "pve03")) == ["fab runbook.run lost-quorum"]
    assert suggested_commands(with_dead_nodes(make_drain_world(2), "pve02")) == [
        "fab runbook.run lost-quorum-two-nodes"
    ]
    assert suggested_commands(with_dead_nodes(with_device, "pve02")) == ["fab runbook.run lost-quorum-qdevice"]


@pytest.mark.slow
def test_storage_hangs_runbook_is_suggested_for_an_inactive_nfs_storage() -> None:
    world = make_drain_world()
    world["pve01"].overrides["room-storages"] = (
        0,
        "Name Type Status Total Used Available %\nnas nfs inactive 0 0 0 0.00%\n",
        "",
    )

    assert suggested_commands(world) == ["fab runbook.run storage-hangs --set storage=nas"]


def test_native_failover_commands_of_the_lost_node_runbook_move_only_the_guests_that_have_a_replica() -> None:
    steps = show_runbook(fleet_of(with_a_dead_node()), "lost-node", settings=(), language="en").runbook.steps

    (step,) = (candidate for candidate in steps if candidate.pvefleet and candidate.pvefleet[0][0] == "guest.failover")
    assert [str(native) for native in step.native] == [
        "pve03# pvesr disable 200-0",
        "pve03# ! corosync-quorumtool -l | tr -s ' ' '\\n' | grep -qx pve02 && "
        "zfs list rpool/data/vm-200-disk-0 && "
        "! zfs list -o name,keystatus rpool/data/vm-200-disk-0 | grep -w unavailable && "
        "! ps -wwC pvesm,zfs -o pid,args | grep -e -200- && "
        "mv -n /etc/pve/nodes/pve02/qemu-server/200.conf /etc/pve/nodes/pve03/qemu-server/200.conf",
        "pve03# qm start 200",
    ]
    assert "for lack of a replica or of capacity: 201" in repr(steps)


@pytest.mark.slow
@pytest.mark.parametrize("name", SHIPPED_RUNBOOKS)
def test_shipped_runbook_prints_the_same_valid_shell_commands_in_english_and_french(name: str) -> None:
    fleet = fleet_of(make_ceph_world())
    english, french = (
        [
            native.line
            for copy in printable_runbook(fleet, name, settings=(), language=language).copies
            for step in copy.steps
            for native in (*step.native, *(condition.test for condition in (*step.when, *step.before, *step.after)))
        ]
        for language in ("en", "fr")
    )

    assert english == french != []
    assert (Path(__file__).parents[3] / f"runbooks/{name}.fr.md").exists()
    assert subprocess.run(["sh", "-n"], input="\n".join(english), text=True, check=False).returncode == 0


@pytest.fixture
def command(tmp_path: Path) -> Command:
    """Return a function that runs pvefleet with a hosts.toml whose nodes are all unreachable."""
    nodes = "".join(f'clusters.one.nodes.pve0{number}.address = "127.0.0.1:{number}"\n' for number in (1, 2, 3))
    (tmp_path / "hosts.toml").write_text(nodes)
    (tmp_path / "runbooks").mkdir()
    paths = {"HOME": tmp_path, "PVEFLEET_HOSTS": tmp_path / "hosts.toml", "PVEFLEET_STATE": tmp_path / "state"}
    return partial(pvefleet, **{name: str(path) for name, path in paths.items()})


@pytest.mark.slow
def test_runbook_lint_finds_no_errors_in_the_shipped_runbooks(command: Command) -> None:
    document = json.loads(command("runbook.lint", "--json").out)

    assert (document["exit_code"], document["files"], document["mistakes"]) == (0, 2 * len(SHIPPED_RUNBOOKS), [])


def test_runbook_lint_reports_unknown_tasks_options_nodes_and_codes_and_a_diverging_translation(
    command: Command, tmp_path: Path
) -> None:
    pvefleet_commands = "fab cluster.stats\nfab cluster.status --jsn\nfab node.drain pve09"
    text = (
        FRONT_MATTER.format('fits = ["NOD-E-9999"]\n')
        + f"## a\n```sh\n{pvefleet_commands}\n```\n```console\npve07# true\n```\n"
    )
    (tmp_path / "runbooks/own.md").write_text(text)
    (tmp_path / "runbooks/own.fr.md").write_text(text.replace("true", "false"))

    result = command("runbook.lint", "own")

    assert result.exit == 5
    for message in ("did you mean cluster.status?", "--jsn", "no node pve09", "no node pve07", "code NOD-E-9999"):
        assert message in result.out
    assert "own.fr.md: line 8: the commands or conditions differ from own.md" in result.out


def test_user_runbook_overrides_a_shipped_one_and_a_broken_file_does_not_hide_the_others(
    command: Command, tmp_path: Path
) -> None:
    (tmp_path / "runbooks/lost-node.md").write_bytes(
        (FRONT_MATTER.format("") + "## Call\n").replace("\n", "\r\n").encode("utf-8-sig")
    )
    (tmp_path / "runbooks/broken.md").write_text("# no front matter")

    listed = json.loads(command("runbook.list", "--json").out)

    assert [row["name"] for row in listed["runbooks"] if row["own"]] == ["lost-node"]
    assert (len(listed["runbooks"]), len(listed["unreadable"])) == (len(SHIPPED_RUNBOOKS), 1)
    assert "1. Call" in command("runbook.show", "lost-node", "--language", "fr").out


def test_runbook_can_be_printed_but_not_run_while_no_node_is_reachable(command: Command) -> None:
    printed = command("runbook.print", "lost-quorum")
    result = command("runbook.run", "lost-node", "--set", "node=pve02", "--yes")

    assert (printed.exit, printed.out.count("\n# No quorum on pve0")) == (0, 2)
    assert "based on hosts.toml only" in printed.out
    assert result.exit == 3
    assert "no changes were made: could not check whether pve01 has quorum" in " ".join(result.err.split())


@pytest.mark.parametrize("task", ["run.report", "runbook.drill", "cluster.status"])
def test_html_report_names_the_nodes_and_exits_11_when_no_node_is_reachable(command: Command, task: str) -> None:
    result = command(task, "--html")

    assert (result.exit, "pve03" in result.out, "Traceback" in result.err) == (11, True, False)


def test_runbook_printed_from_a_black_box_uses_the_replication_jobs_and_notes_unread_zfs_pools(
    command: Command,
) -> None:
    box = Path(__file__).parents[2] / "fixtures/offline/v1/blackbox.zip"

    page = command("runbook.print", "lost-node", "--set", "node=pve03", "--offline", str(box)).out

    assert "&& mv -n /etc/pve/nodes/pve03/lxc/105.conf /etc/pve/nodes/pve01/lxc/105.conf" in page
    assert "Could not read the ZFS pools of pve01, pve02, pve03." in page
