"""An operator creates a cluster, and adds and removes nodes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from pvefleet.core.bmc import BmcUnreachable
from pvefleet.features.membership import connectivity
from tests.advice.clusters import Cluster, Layout, prepare_world
from tests.advice.follower import EarlyOk, NoWayForward
from tests.advice.memory_backend import MemoryBackend
from tests.journeys.limits import assert_at_most
from tests.journeys.operator import Operator, Transcript
from tests.support.conf_stage import AUTHORIZED_KEYS
from tests.support.in_memory.world import World
from tests.support.network import Network

NODES = ["pve01", "pve02", "pve03"]
MAX_ATTEMPTS = 5


@pytest.fixture(autouse=True)
def _healthy_network(monkeypatch: pytest.MonkeyPatch) -> None:
    probe = connectivity.probe_all_pairs

    def probe_in_memory(participants, *_, **__):
        with monkeypatch.context() as patched:
            patched.setattr(connectivity, "probe_all_pairs", probe)
            return Network().probe_all_pairs(participants)

    monkeypatch.setattr(connectivity, "probe_all_pairs", probe_in_memory)


def membership_problems(world: World, names: list[str]) -> Iterator[str]:
    """Yield why *names* are not exactly the members of a working cluster."""
    if (members := [node.name for node in world.nodelist]) != names:
        yield f"the nodelist has {members}"
    yield from (f"{name} has no quorum" for name in names if not world.is_writable(name))


def with_new_nodes(directory: Path, members: int) -> MemoryBackend:
    """Return three nodes, of which all but the first *members* are new installations. pve02 runs VM 100."""
    world = World(members)
    if members:
        prepare_world(world)
        world.shared.files[AUTHORIZED_KEYS] = "ssh-rsa AAAAuser1 root@pve01\n"
    for name in NODES[members:]:
        world.add_standalone_node(name)
    world.vm(100, "pve02", status="running")
    site = MemoryBackend(directory, world)
    site.lists_links = True
    return site


@pytest.mark.parametrize(
    ("members", "wish", "commands", "lines"),
    [
        pytest.param(0, "", 5, 160, id="create from the status"),
        pytest.param(0, "pvefleet cluster.create lab pve02", 3, 105, id="create"),
        pytest.param(0, "pvefleet cluster.join pve01 pve02 pve03", 4, 110, id="join before create"),
        pytest.param(2, "", 3, 90, id="join from the status"),
    ],
)
def test_new_nodes_become_members(tmp_path: Path, members: int, wish: str, commands: int, lines: int) -> None:
    site = with_new_nodes(tmp_path, members)

    transcript = Operator(site).reach(lambda: list(membership_problems(site.model, NODES)), wish)

    assert site.model.running_on == {100: "pve02"}
    assert_at_most(transcript, commands=commands, lines=lines)


class ClusterWithReferences(Cluster):
    """A cluster whose nodes find the replication jobs when they search /etc/pve for the name of a node."""

    def _run(self, arguments, stdout, stderr) -> int:
        jobs = self.model.replication_jobs.values()
        self.model.node_mentions[:] = [("replication.cfg", f"local: {job.id}", f"target {job.target}") for job in jobs]
        return super()._run(arguments, stdout, stderr)


def removal_problems(cluster: Cluster) -> list[str]:
    return [*membership_problems(cluster.model, ["pve01", "pve03"]), *cluster.guest_problems()]


def remove_pve02(cluster: Cluster, operator: Operator) -> Transcript:
    """Follow the last lines of the removal. If they end after the repair of a blocker, repeat the removal."""
    whole = Transcript()
    for _ in range(MAX_ATTEMPTS):
        with suppress(NoWayForward, EarlyOk):
            operator.reach(partial(removal_problems, cluster), "pvefleet cluster.remove pve02", status="")
        whole.screens += operator.transcript.screens
        whole.prompts += operator.transcript.prompts
        whole.text += operator.transcript.text
        if not removal_problems(cluster):
            return whole
    raise AssertionError(f"{removal_problems(cluster)}\n\n{whole}")


def typed_confirmations(transcript: Transcript) -> list[str]:
    return [prompt.split("'")[1] for prompt in transcript.prompts if prompt.startswith("Type ")]


@pytest.mark.parametrize(("has_bmc", "commands", "lines"), [(True, 2, 105), (False, 4, 130)], ids=["bmc", "no bmc"])
def test_running_node_is_emptied_and_removed(tmp_path: Path, has_bmc: bool, commands: int, lines: int) -> None:
    cluster = ClusterWithReferences(tmp_path, Layout.THREE_NODES)
    cluster.has_bmcs, off = has_bmc, dict[str, str]()

    def shut_down() -> None:
        cluster.native("pve02", "systemctl poweroff")
        off["pve02"] = "its power LED is off"

    transcript = remove_pve02(cluster, Operator(cluster, {"shut down pve02": shut_down}, off=off, settle_seconds=30))

    assert (cluster.stage.running_at_shutdown, cluster.model["pve02"].is_powered) == ([], False)
    assert_at_most(transcript, commands=commands, lines=lines)
    assert typed_confirmations(transcript) == ["remove pve02"]


@pytest.mark.parametrize("has_dead_bmc", [False, True], ids=["no bmc", "dead bmc"])
def test_guests_of_a_dead_node_are_rescued_before_its_removal(tmp_path: Path, has_dead_bmc: bool) -> None:
    cluster = ClusterWithReferences(tmp_path, Layout.THREE_NODES)
    cluster.has_bmcs, cluster.bmc_errors["pve02"] = has_dead_bmc, BmcUnreachable("pve02", "no response")
    cluster.stage.power_off("pve02")
    cluster.wait(300.0)

    transcript = remove_pve02(cluster, Operator(cluster, off={"pve02": "its mainboard has failed"}))

    assert_at_most(transcript, commands=4, lines=150)
    assert typed_confirmations(transcript) == ["pve02, accept data loss", "remove pve02"]
    assert sum("How do you know" in prompt for prompt in transcript.prompts) == 1


@pytest.mark.parametrize("has_bmc", [False, True], ids=["no bmc", "bmc"])
def test_the_confirmation_of_a_removal_with_a_statement_is_still_the_statement(tmp_path: Path, has_bmc: bool) -> None:
    cluster = ClusterWithReferences(tmp_path, Layout.THREE_NODES)
    cluster.has_bmcs = has_bmc
    assert cluster.screen("pvefleet guest.migrate @node-pve02 --yes")[0] == 0
    cluster.stage.power_off("pve02")
    cluster.wait(300.0)

    cluster.screen("pvefleet cluster.remove pve02 --dead --off pve02=unplugged --confirm 'pve02 is off'")

    assert removal_problems(cluster) == []
