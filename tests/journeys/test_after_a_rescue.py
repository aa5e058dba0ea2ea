"""What an administrator needs after a failure and when retiring a node."""

from __future__ import annotations

import json
from pathlib import Path

from tests.journeys.dead_node import SETUPS, DeadNode
from tests.support.in_memory.programs import replication
from tests.support.known_faults import known_fault


def text_of(site: DeadNode, command: str) -> tuple[int, str]:
    exit_code, lines = site.screen(command)
    text = " ".join(" ".join(lines).split())
    print(f"$ {command} -> {exit_code}\n" + "\n".join(lines))
    return exit_code, text


def rescued(directory: Path, name: str = "replicas") -> DeadNode:
    site = DeadNode(directory, SETUPS[name])
    site.rescue()
    return site


def test_daily_check_mentions_an_ha_recovery_whose_data_was_overwritten(tmp_path: Path, monkeypatch) -> None:
    site = DeadNode(tmp_path, SETUPS["replicas-ha"])
    # The overwrite is the work of Proxmox VE's scheduler, so the model must let it happen.
    monkeypatch.setattr(type(site.stage), "violate", lambda *_: None)
    site.wait(300.0)
    assert site.guests_not_running() == []
    site.boot(site.home)
    site.wait(site.stage.seconds["boot"] + 120.0)
    for job in list(site.model.replication_jobs.values()):
        site.stage.wait_for(job.source, replication.run_job(site.stage, job))
    site.wait(60.0)

    _, text = text_of(site, "pvefleet cluster.check")

    assert any(word in text for word in ("recovered", "failed over", "overwritten", "data loss"))


@known_fault("the report has no data loss")
def test_report_of_a_failover_states_the_data_loss(tmp_path: Path) -> None:
    site = rescued(tmp_path)
    _, listed = text_of(site, "pvefleet run.list --json")
    run = next(
        entry["id"] for entry in json.JSONDecoder().raw_decode(listed)[0] if entry["procedure"] == "guest.failover"
    )

    _, page = text_of(site, f"pvefleet run.report {run} --html")

    assert "data loss" in page.lower()


@known_fault("a retirement is treated as a death")
def test_removal_of_a_drained_node_does_not_claim_that_it_has_the_last_data(tmp_path: Path) -> None:
    site = rescued(tmp_path)
    site.repair_node()
    site.go_back()
    assert text_of(site, f"pvefleet node.shutdown {site.home} --yes")[0] == 0
    site.wait(120.0)
    assert site.guests_not_running() == []

    _, text = text_of(site, f"pvefleet cluster.remove {site.home} --dead --off {site.home}=unplugged --plan")

    assert "Plan for" in text
    assert "REM-W-0016" not in text


def test_refusal_with_json_prints_json(tmp_path: Path) -> None:
    site = rescued(tmp_path)
    assert text_of(site, "pvefleet snapshot.create 104 once --yes")[0] == 0

    exit_code, lines = site.screen("pvefleet snapshot.create 104 once --yes --json")

    assert exit_code == 3
    assert any(line.startswith("{") for line in lines), lines


def test_ha_commands_accept_the_resource_id_that_ha_status_prints(tmp_path: Path) -> None:
    site = rescued(tmp_path, "shared-ha")

    exit_code, text = text_of(site, "pvefleet ha.set vm:104 --max-restart 2 --plan")

    assert exit_code == 0, text
