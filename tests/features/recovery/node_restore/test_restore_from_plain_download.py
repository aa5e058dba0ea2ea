"""``node.restore`` from a download without secrets names what is missing, and holds the guests that lack options."""

from __future__ import annotations

import random
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.engine import runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.planning import Planned, plan, plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.guests.held import read_record
from pvefleet.features.guest_power.procedures import StartGuests
from pvefleet.features.guests.backup import hold_program
from pvefleet.features.guests.comparison.compare import VOLUME_READS
from pvefleet.features.recovery.backup.command import backup
from pvefleet.features.recovery.backup.contents import INTERFACES, Backup
from pvefleet.features.recovery.backup.open_command import open_backup
from pvefleet.features.recovery.node_restore.node_program import WITHHELD_LIST
from pvefleet.features.recovery.node_restore.procedure import RestoreNode
from tests.support.backup_secrets import Planted, plant_in_backup
from tests.support.config_backups import fleet_of
from tests.support.database_stage import files_in
from tests.support.fixes import fix_problem
from tests.support.in_memory.stage import Stage
from tests.support.node_restore_stage import (
    FINGERPRINT,
    NETWORK,
    NODE,
    RebuildWorld,
    make_backup,
    make_node_restore,
    make_rebuild_stage,
    stage_with_reinstalled_node,
)
from tests.support.plans import facts_for

pytestmark = pytest.mark.slow

Download = tuple[Backup, Planted]


@pytest.fixture(autouse=True)
def _hostname(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("socket.gethostname", lambda: NODE)


@pytest.fixture(scope="module")
def download(tmp_path_factory: pytest.TempPathFactory) -> Download:
    """Return a real download of the in-memory pve02, in which VM 100 and CT 200 have lost options."""
    site, complete, planted = tmp_path_factory.mktemp("site"), make_backup(RebuildWorld()), Planted(random.Random(7))
    files = {f"etc/pve/{path}": data.decode() for path, data in complete.pve_files.items()}
    plant_in_backup(planted, site / NODE, files | {"etc/network/interfaces": NETWORK})
    opened = open_backup(backup(fleet_of(site, NODE), to=str(site / "to"), with_secrets=False).nodes[0].fetched, bytes)
    host, nics = opened.hosts[NODE], complete.hosts[NODE].files[INTERFACES]
    hosts = {NODE: replace(host, files={**host.files, INTERFACES: nics})}
    return replace(opened, name=complete.name, fingerprint=FINGERPRINT, hosts=hosts), planted


def planned(world: RebuildWorld, procedure: RestoreNode | StartGuests, *accepted: str) -> Planned:
    facts = world.facts(*plan_reads(procedure), *VOLUME_READS)
    if reinstalled := procedure.special_hosts.reinstalled:
        facts = reinstalled.with_future_identity(facts)
    result = plan(procedure, facts, [Accept(*key.partition(":")[::2], "checked") for key in accepted])
    assert [text for finding in result.report.findings if (text := fix_problem(finding))] == []
    return result


def restore(stage: Stage, procedure: RestoreNode, *accepted: str) -> None:
    site = stage.process("one").run_context()
    result = plan(
        procedure,
        facts_for(procedure, site, [Accept(code, "", "checked") for code in accepted]),
        [Accept(code, "", "checked") for code in accepted],
    )
    assert runs.start(result, site, "20261121-032104-0001").state is RunState.DONE


def test_restore_is_refused_until_the_incomplete_host_files_are_accepted(download: Download) -> None:
    world = RebuildWorld()
    world.reinstall(NODE)

    report = planned(world, make_node_restore(download[0])).report

    assert report.refusals == (f"NRS-W-0014:{NODE}",)
    evidence = {finding.code: finding.evidence for finding in report.findings}
    assert "etc/network/interfaces: wpa-psk (iface wlan0), up (iface wlan0), comment" in evidence["NRS-W-0014"]
    assert "etc/iscsi/iscsid.conf: whole file" in evidence["NRS-I-0012"]


def test_rebuild_records_the_missing_options_and_writes_no_secret_or_placeholder(
    download: Download, tmp_path: Path
) -> None:
    stage = stage_with_reinstalled_node(tmp_path, "pve01", "pve03")

    restore(stage, make_node_restore(download[0]), "NRS-W-0005", "NRS-W-0014")

    files = files_in(stage.node_program.host / "var/lib/pve-cluster/config.db")
    held = read_record(files[hold_program.RECORD].decode())
    assert {"args", "cipassword", "serial in sata5"} <= set(held[100].missing_options)
    assert ("lxc.environment.runtime" in held[200].missing_options, held[101].missing_options) == (True, ())
    assert "etc/pve/datacenter.cfg: comment, http_proxy" in (stage.node_program.host / WITHHELD_LIST).read_text()
    written = "".join(file.read_text("latin-1") for file in tmp_path.rglob("*") if file.is_file())
    assert "node.restore" in written
    assert download[1].found_in(written) == []
    assert "<withheld" not in written


def test_guest_that_is_added_to_a_running_cluster_stays_held_without_its_options(
    download: Download, tmp_path: Path
) -> None:
    world = RebuildWorld()
    del world.shared.confs[next(key for key in world.shared.confs if key[2] == 100)]
    world.reinstall(NODE)
    stage = make_rebuild_stage(tmp_path, world)

    restore(stage, make_node_restore(download[0], guests=(100,)), "NRS-W-0014")

    assert "args" in read_record(world.shared.files[hold_program.RECORD])[100].missing_options


def world_with_held_guest(options: str = "") -> RebuildWorld:
    world = RebuildWorld()
    world.vm(100, NODE, f"{options}scsi0: nas:100/vm-100-disk-0.raw,size=4G\n")
    world.hold(100, missing_options=["args"])
    return world


def test_held_guest_is_neither_released_nor_started_while_it_lacks_an_option() -> None:
    report = planned(world_with_held_guest(), RestoreNode(NODE)).report

    assert (report.steps, [finding.code for finding in report.findings]) == ((), ["NRS-W-0015"])
    assert "NRS-W-0015:100" in planned(world_with_held_guest(), StartGuests("100")).report.refusals


@pytest.mark.parametrize(("options", "accepted"), [("args: -x\n", ()), ("", ("NRS-W-0015:100",))])
def test_held_guest_is_released_once_its_option_is_set_or_the_risk_is_accepted(
    options: str, accepted: tuple[str, ...]
) -> None:
    report = planned(world_with_held_guest(options), RestoreNode(NODE), *accepted).report

    assert {"verify/100", "release/100"} <= {step.id for step in report.steps}
