"""The lab's `ceph`: what follows from the nodes that are up, and how it says no."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from lab.pve import ceph
from lab.pve.ceph import Ceph, Said

NODES = {"pve01", "pve02", "pve03"}


@pytest.fixture
def three() -> Ceph:
    return Ceph(sorted(NODES), {"0": "pve01", "1": "pve02", "2": "pve03"})


def said(one: Ceph, line: str, alive: set[str] = NODES) -> Said:
    answer = one.run(line.split(), alive)
    assert answer is not None
    return answer


def test_an_osd_is_down_while_its_node_is(three: Ceph) -> None:
    away = json.loads(said(three, "status --format json", {"pve01", "pve03"}).out)
    assert away["osdmap"]["num_up_osds"] == 2
    assert away["pgmap"]["pgs_by_state"] == [{"state_name": "active+undersized+degraded", "count": 33}]
    assert away["quorum_names"] == ["pve01", "pve03"]

    back = json.loads(said(three, "-s -f json").out)
    assert back["pgmap"]["pgs_by_state"] == [{"state_name": "active+clean", "count": 33}]
    assert back["health"]["status"] == "HEALTH_OK"


def test_without_a_majority_of_its_monitors_it_waits_until_there_is_one(
    three: Ceph, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def online(*nodes: str) -> None:
        members = json.dumps({name: {"online": int(name in nodes)} for name in NODES})
        (tmp_path / ".members").write_text(f'{{\n"nodelist": {members}\n}}\n')

    (tmp_path / ceph.CONF).touch()
    (tmp_path / ceph.STATE).write_text(three.text)
    online("pve03")
    later = [("pve03",), ("pve02", "pve03")]
    monkeypatch.setattr(ceph.time, "sleep", lambda _seconds: online(*later.pop(0)))

    assert ceph.main(["osd", "set", "noout"], tmp_path) == 0

    assert later == []
    assert "noout" in json.loads((tmp_path / ceph.STATE).read_text())["flags"]


def test_noout_is_a_flag_and_keeps_health_ok_away(three: Ceph) -> None:
    assert said(three, "osd set noout") == Said(err="noout is set\n")
    assert said(three, "osd set noout") == Said(err="noout is set\n")
    assert json.loads(said(three, "osd dump --format json").out)["flags"].split(",").count("noout") == 1
    assert json.loads(said(three, "status --format json").out)["health"]["checks"].keys() == {"OSDMAP_FLAGS"}

    assert said(three, "osd unset noout") == Said(err="noout is unset\n")
    assert json.loads(said(three, "status --format json").out)["health"]["status"] == "HEALTH_OK"


def test_it_says_which_may_stop(three: Ceph) -> None:
    assert said(three, "osd ok-to-stop 1").code == 0
    no = said(three, "osd ok-to-stop 1 2")
    assert (no.code, json.loads(no.out)["num_not_ok_pgs"]) == (16, 33)
    assert no.err == "Error EBUSY: unsafe to stop osd(s) at this time (33 PGs are or would become offline)\n"

    assert (
        said(three, "mon ok-to-stop pve01").err == "quorum should be preserved (pve02,pve03) after stopping [pve01]\n"
    )
    assert said(three, "mon ok-to-stop pve01", {"pve01", "pve02"}).code == 16
    assert said(three, "mon ok-to-stop pve09") == Said(err="invalid mon(s) specified: [pve09]\n")


def test_the_state_is_one_file(three: Ceph, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert ceph.main(["status"], tmp_path) == 1
    assert "ObjectNotFound" in capsys.readouterr().err

    (tmp_path / ceph.CONF).touch()
    (tmp_path / ".members").write_text('{\n"nodelist": {"pve01": {"online": 1}, "pve02": {"online": 1}}\n}\n')
    (tmp_path / ceph.STATE).write_text(three.text)
    assert ceph.main(["config-key", "set", "a/b", "node.reboot pve02"], tmp_path) == 0
    assert ceph.main(["config-key", "get", "a/b"], tmp_path) == 0
    assert capsys.readouterr().out == "node.reboot pve02\n"
    assert ceph.main(["config-key", "rm", "a/b"], tmp_path) == 0
    assert ceph.main(["config-key", "get", "a/b"], tmp_path) == 2
    assert "Error ENOENT" in capsys.readouterr().err


def test_an_osd_may_be_destroyed_once_another_of_its_node_has_its_data(three: Ceph) -> None:
    assert said(three, "osd out 0").code == 0
    assert "EBUSY" in said(three, "osd safe-to-destroy 0").err

    three.osds["3"] = "pve01"
    assert said(three, "osd safe-to-destroy 0").code == 0


def test_it_is_full_by_its_ratio(three: Ceph) -> None:
    three.used = 0.96
    assert said(three, "health").out == "HEALTH_ERR 3 full osd(s)\n"

    said(three, "osd set-full-ratio 0.97")
    assert said(three, "health").out == "HEALTH_WARN 3 nearfull osd(s)\n"
