"""The in-memory model of Ceph gives the answers that Ceph 18.2.7 gave in the same states."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from parsers import ceph_osd_dump, ceph_status
from tests.support.ceph_model import Answer, Ceph
from tests.support.recorded_ceph import ok_to_stop

FIXTURES = Path(__file__).parents[2] / "fixtures/ceph-18.2"
NODES = ("pve01", "pve02", "pve03")
HEALTHY = Ceph(list(NODES), {"0": "pve01", "1": "pve02", "2": "pve03"}, pgs=32)
STATES = {
    "healthy": (HEALTHY, NODES),
    "osd-down": (replace(HEALTHY, down=[2]), NODES),
    "osd-down-out": (replace(HEALTHY, down=[2], out=[2]), NODES),
    "host-dead": (HEALTHY, NODES[:2]),
    "mon-down": (replace(HEALTHY, mons=["pve01", "pve02", "offline"]), NODES),
}


def run_ceph(state: str, command: str) -> Answer:
    ceph, alive = STATES[state]
    answer = ceph.run(command.split(), alive)
    assert answer is not None
    return answer


def status_fields(text: str) -> tuple[object, ...]:
    status = ceph_status.read(text)
    # The recorded manager could not load its modules.
    checks = {check.name: check.severity for check in status.check_details if check.name != "MGR_MODULE_DEPENDENCY"}
    osds = status.osds, status.osds_up, status.osds_in
    return checks, status.quorum_names, status.monitors, osds, status.pg_states, status.has_manager


@pytest.mark.parametrize("state", STATES)
def test_ceph_model_status_and_osd_map_match_the_recording_of_real_ceph(state: str) -> None:
    status, dump = ((FIXTURES / f"states/{state}.{source}.json").read_text() for source in ("status", "osds"))

    assert status_fields(run_ceph(state, "status --format json").out) == status_fields(status)
    assert ceph_osd_dump.read(run_ceph(state, "osd dump --format json").out).osds == ceph_osd_dump.read(dump).osds


@pytest.mark.parametrize("state", ["healthy", "osd-down", "mon-down"])
def test_ceph_model_ok_to_stop_output_matches_the_recording_of_real_ceph(state: str) -> None:
    osds, monitors = run_ceph(state, "osd ok-to-stop 0 --format json"), run_ceph(state, "mon ok-to-stop pve01")
    code, out, err = ok_to_stop(state, "osds")

    assert (osds.code, osds.err) == (code, err)
    assert json.loads(osds.out).items() <= json.loads(out).items()
    assert (monitors.code, monitors.err, "") == ok_to_stop(state, "monitors")


def test_ceph_model_does_not_respond_without_monitor_quorum() -> None:
    assert HEALTHY.run(["status", "--format", "json"], NODES[:1]) is None


def test_ceph_model_sets_and_removes_noout_and_a_config_key_with_the_real_messages() -> None:
    ceph = Ceph(list(NODES), {})
    dialog = (
        ("osd set noout", Answer(err="noout is set\n")),
        ("config-key set pvefleet/noout owner", Answer(err="set pvefleet/noout\n")),
        ("config-key get pvefleet/noout", Answer(out="owner")),
        ("osd unset noout", Answer(err="noout is unset\n")),
        ("config-key rm pvefleet/noout", Answer(err="key deleted\n")),
        ("config-key rm pvefleet/noout", Answer(err="key deleted\n")),
        ("config-key get pvefleet/noout", Answer(2, err="Error ENOENT: \n")),
    )

    assert [ceph.run(command.split(), NODES) for command, _ in dialog] == [answer for _, answer in dialog]
