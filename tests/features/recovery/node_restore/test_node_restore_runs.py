"""``node.restore`` on the engine, with the real programs: killed at every moment, and with the old node returning."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.facts.guests.held import read_record
from pvefleet.features.guests.backup import hold_program
from pvefleet.features.recovery.node_restore.node_program import DIRECTORY
from pvefleet.features.recovery.node_restore.procedure import RestoreNode
from tests.support import kill_sweep
from tests.support.database_stage import files_in
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import release_stray_leases, resume_open_run
from tests.support.node_restore_stage import (
    NETWORK,
    NODE,
    RebuildWorld,
    make_backup,
    make_node_restore,
    stage_with_reinstalled_node,
)
from tests.support.plans import facts_for

pytestmark = pytest.mark.slow

OLD_STATE = {
    "ha/resources.cfg": "vm: 100\n\tstate started\n",
    "ha/manager_status": '{"service_status": {}}',
    "priv/authorized_keys": "ssh-rsa BBBB root@pve01\n",
    "priv/storage/pbs.pw": "swordfish",
}


@pytest.fixture(autouse=True)
def _hostname(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("socket.gethostname", lambda: NODE)


def restore(process: Process, run: str = "20261121-032104-0001") -> RunReport:
    world, site = process.stage.world, process.run_context()
    assert isinstance(world, RebuildWorld)
    procedure = make_node_restore(make_backup(world, OLD_STATE))
    return runs.start(planning.plan(procedure, facts_for(procedure, site), ()), site, run)


def assert_rejoined(stage: Stage) -> None:
    assert set(json.loads(stage.world.shared.files[hold_program.RECORD])["guests"]) == {"101"}
    assert (stage.node_program.host / "etc/corosync/authkey").read_text() == "live"
    assert not (stage.node_program.host / "var/lib/pve-cluster/config.db").exists()
    assert (stage.node_program.host / DIRECTORY / "replaced/first/var/lib/pve-cluster/config.db").read_text() == "fresh"
    assert (stage.node_program.host / "etc/network/interfaces").read_text() == NETWORK.replace("eno", "eth")
    assert (stage.node_program.host / "etc/fstab").read_text() == "UUID=1 /srv ext4 defaults,nofail 0 2\n"
    leftovers = ("etc/network/*.new", f"{DIRECTORY}/payload.json", f"{DIRECTORY}/inhibit", "etc/systemd/**/*.conf")
    assert [file for pattern in leftovers for file in stage.node_program.host.glob(pattern)] == []


@pytest.mark.sweep
def test_killed_node_restore_resumes_if_the_backup_was_uploaded_and_otherwise_succeeds_when_rerun(
    tmp_path: Path,
) -> None:
    def check(stage: Stage, _moment: int) -> None:
        process, was_staged = stage.process("two"), bool(stage.commands("^python3 .* stage$"))
        report = resume_open_run(process, RestoreNode)
        if was_staged:
            assert report is None or report.state is RunState.DONE
        else:
            if report is not None and report.state is RunState.STOPPED:
                # The other nodes have the intent, so the copy may exist. The report advises an abort.
                assert any("run.clean, then node.restore again" in step.why for step in report.steps)
                assert resume_open_run(stage.process("abort"), RestoreNode, runs.clean).state is RunState.CLEANED
            else:
                assert report is None or report.state is RunState.REFUSED
            release_stray_leases(process)
            assert restore(stage.process("three"), "20261121-032104-0002").state is RunState.DONE
        assert_rejoined(stage)
        assert len(stage.commands("^python3 .* join$")) == 1

    kill_sweep.sweep(tmp_path, stage_with_reinstalled_node, restore, check)


def test_cluster_rebuild_by_node_restore_holds_all_guests_and_writes_no_secret_to_a_journal(tmp_path: Path) -> None:
    stage = stage_with_reinstalled_node(tmp_path, "pve01", "pve03")

    assert restore(stage.process("one")).state is RunState.DONE

    files = files_in(stage.node_program.host / "var/lib/pve-cluster/config.db")
    assert set(read_record(files["pvefleet-held-guests.json"].decode())) == {100, 101}
    assert files["ha/resources.cfg"] == b"vm: 100\n\tstate ignored\n"
    assert b"onboot: 0" in files["nodes/pve02/qemu-server/101.conf"]
    assert "ha/manager_status" not in files
    assert files["pvefleet-restored-from"].splitlines()[1] == b"1795136400 %d" % NOW
    assert files["priv/authorized_keys"] == b"ssh-rsa BBBB root@pve01\nssh-ed25519 AAAA me\n"
    assert (stage.node_program.host / "etc/corosync/authkey").read_text() == "old key"
    assert (stage.node_program.host / DIRECTORY / "inhibit").exists()
    journals = "".join(file.read_text() for name in ("header", "journal", "out") for file in tmp_path.rglob(name))
    assert "node.restore" in journals
    assert not any(secret in journals for secret in ("swordfish", "c3dvcmRmaXNo", "old key"))


def test_node_restore_with_a_failed_join_can_be_resumed_once_the_operator_has_started_corosync(tmp_path: Path) -> None:
    stage = stage_with_reinstalled_node(tmp_path)
    stage.node_program.failing = "join"
    stage.world.rejoin, start_corosync = lambda _name: None, stage.world.rejoin
    assert restore(stage.process("one")).state is RunState.STUCK

    start_corosync(NODE)

    assert resume_open_run(stage.process("two"), RestoreNode).state is RunState.DONE
    assert_rejoined(stage)


@pytest.mark.parametrize("returning", ["old node", "old peer"])
def test_node_restore_stops_before_replacing_the_database_if_an_old_node_returns_during_the_run(
    tmp_path: Path, returning: str
) -> None:
    stage = stage_with_reinstalled_node(tmp_path, *(("pve01", "pve03") if returning == "old peer" else ()))

    def come_back(_moment: int) -> None:
        if stage.commands("^python3 .* storage$") and returning == "old peer":
            stage.world.rejoin("pve03")
        elif stage.commands("^python3 .* storage$"):
            stage.world["pve01"].overrides["links"] = RebuildWorld().answer("pve01", "links")

    assert restore(stage.process("one", on_kill_point=come_back)).state is RunState.STOPPED

    assert (stage.node_program.host / "var/lib/pve-cluster/config.db").read_text() == "fresh"
    assert resume_open_run(stage.process("two"), RestoreNode, runs.clean).state is RunState.CLEANED
    assert not (stage.node_program.host / DIRECTORY / "payload.json").exists()
