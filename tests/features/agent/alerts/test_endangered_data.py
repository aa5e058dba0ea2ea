"""An alert about endangered data ends as resolved only if the data was saved, or was given up on purpose."""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.core.findings.guests import IMPORT_PENDING
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.replication import ONLY_REPLICAS_REMAIN
from pvefleet.engine.codec import decode, encode
from pvefleet.features.agent import alert_command
from pvefleet.features.agent.alerts.causes import Located
from pvefleet.features.agent.alerts.event import AlertEvent, EventState, event_document
from pvefleet.features.agent.alerts.formats import mail_message, webhook_body
from pvefleet.features.agent.alerts.settings import Mail, WebhookFormat
from pvefleet.features.agent.alerts.snapshot import Snapshot, take_snapshot
from pvefleet.features.agent.alerts.state import AlertState, Tracked
from tests.journeys.ha_recovery import HOME, SURVIVOR, HaRecovery
from tests.support.alerting import Watcher

POWER_ON, NEXT_RUN, UNSALVAGED = "REP-W-0027", "JOB-E-0005", "FOV-W-0020"
DISK = "rpool/data/vm-100-disk-0"


@dataclass(kw_only=True)
class Agent(Watcher):
    """Reads the facts and the journals as ``node.record --alerts`` does."""

    site: HaRecovery

    def snapshot(self) -> Snapshot:
        fleet = self.site.fleet()
        check = alert_command._check_cluster(fleet, [])
        runs = alert_command._known_runs(fleet, [node.name for node in check.facts.responding_nodes])
        snapshot = take_snapshot(check.facts, check.report, observer=self.observer, at=self.site.stage.now, runs=runs)
        return replace(snapshot, uptimes={self.boot: self.site.stage.now + self.seconds})

    def watch(self, seconds: float = 61.0, times: int = 3) -> None:
        for _ in range(times):
            self.site.wait(seconds)
            self.check()

    def run(self, command: str) -> None:
        exit_code, lines = self.site.screen(f"pvefleet {command}")
        assert exit_code == ExitCode.OK, "\n".join(lines)

    def states(self, code: str) -> list[str]:
        return [event.state.value for event in self.events if event.finding.code == code]

    def losses(self) -> list[str]:
        return [event.finding.message for event in self.events if event.state is EventState.LOST]


def agent_of(site: HaRecovery) -> Agent:
    return Agent(site.model, site=site)


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> HaRecovery:
    monkeypatch.setattr(alert_command, "WAIVERS_FILE", tmp_path / "waivers.toml")
    return HaRecovery(tmp_path)


@pytest.fixture
def warned(site: HaRecovery) -> Agent:
    """An agent that has warned against powering pve03 on."""
    site.fail()
    agent = agent_of(site)
    agent.watch()
    assert agent.states(POWER_ON) == ["firing"]
    return agent


@pytest.fixture
def protected(site: HaRecovery, warned: Agent) -> Agent:
    """The job is disabled, and pve03 is back with its data."""
    warned.run("replication.disable 100-0 --yes")
    site.stage.power_on(HOME)
    warned.watch(times=5)
    assert (warned.states(POWER_ON), warned.states(UNSALVAGED)) == (["firing"], ["firing"])
    return warned


def test_overwrite_between_two_checks_is_reported_as_a_loss(site: HaRecovery, warned: Agent) -> None:
    site.stage.power_on(HOME)
    site.wait(2000.0)
    warned.watch()

    assert not site.has_unreplicated_data()
    assert warned.states(POWER_ON) == ["firing", "lost"]
    assert warned.losses() == [
        "the old disks of guest 100 on pve03 were overwritten: any unreplicated data on them is lost"
    ]
    assert not any(entry.data for entry in warned.state.tracked.values())


def test_every_alert_about_the_overwritten_data_ends_as_lost(site: HaRecovery, protected: Agent) -> None:
    site.stage.run(SURVIVOR, "pvesr enable 100-0")
    protected.settle()
    site.wait(2000.0)
    protected.watch()

    assert [protected.states(code) for code in (POWER_ON, UNSALVAGED, NEXT_RUN)] == [["firing", "lost"]] * 3
    assert set(protected.losses()) == {"the unreplicated data of guest 100 on pve03 was overwritten and is lost"}


def test_loss_is_reported_once_even_if_no_alert_had_been_sent_yet(site: HaRecovery) -> None:
    site.fail()
    agent = agent_of(site)
    agent.check()
    site.stage.power_on(HOME)
    agent.watch(40.0, times=1)
    site.wait(2000.0)
    agent.watch()

    assert (agent.states(POWER_ON) + agent.states(NEXT_RUN), len(agent.losses())) == (["lost"], 1)


def test_salvage_resolves_the_alerts(site: HaRecovery, protected: Agent) -> None:
    protected.run(f"guest.salvage {HOME} --yes")
    protected.run(f"guest.failback {HOME} --yes")
    protected.watch()

    assert site.has_unreplicated_data()
    assert protected.states(POWER_ON) == protected.states(UNSALVAGED) == ["firing", "resolved"]


def test_salvage_of_an_earlier_failure_does_not_hide_a_loss(site: HaRecovery) -> None:
    site.fail()
    agent = agent_of(site)
    agent.run("replication.disable 100-0 --yes")
    site.stage.power_on(HOME)
    site.wait(150.0)
    agent.run(f"guest.salvage {HOME} --yes")
    agent.run(f"guest.failback {HOME} --yes")
    site.wait(2000.0)
    site.fail()
    agent.watch()
    site.stage.power_on(HOME)
    site.wait(2000.0)
    agent.watch()

    assert agent.states(POWER_ON) == ["firing", "lost"]


def test_loss_of_one_guest_is_reported_although_the_other_was_salvaged(site: HaRecovery) -> None:
    site.add_ha_guest(101)
    site.fail()
    agent = agent_of(site)
    agent.watch()
    agent.run("replication.disable 100-0 --yes")
    site.stage.power_on(HOME)
    site.wait(150.0)
    agent.run(f"guest.salvage {HOME} --guests 100 --yes")
    site.wait(2000.0)
    agent.watch()

    assert agent.states(POWER_ON) == ["firing", "lost"]
    assert [event.finding.affected for event in agent.events if event.state is EventState.LOST] == [("101",)]


def test_data_that_the_operator_has_given_up_resolves_the_alerts(site: HaRecovery, protected: Agent) -> None:
    protected.run("replication.enable 100-0 --accept JOB-E-0005:100-0=unneeded --yes")
    protected.watch(5.0, times=1)
    site.wait(2000.0)
    protected.watch()

    assert not site.has_unreplicated_data()
    assert (protected.states(UNSALVAGED), protected.losses()) == (["firing", "resolved"], [])


@pytest.mark.parametrize("command", ["pvesr enable 100-0", f"ha-manager migrate vm:100 {HOME}"])
def test_native_command_that_overwrites_the_data_is_a_loss(command: str, site: HaRecovery, protected: Agent) -> None:
    site.stage.run(SURVIVOR, command)
    site.wait(2000.0)
    protected.watch()

    assert not site.has_unreplicated_data()
    assert protected.states(UNSALVAGED) == ["firing", "lost"]


def test_alert_ends_as_unknown_if_the_volume_has_disappeared(site: HaRecovery, protected: Agent) -> None:
    del site.model.pools.volumes[HOME][DISK]
    protected.watch(300.0, times=4)

    assert protected.states(UNSALVAGED) == ["firing", "unknown"]


def test_ordinary_migration_is_no_loss(site: HaRecovery) -> None:
    agent = agent_of(site)
    site.wait(60.0)
    site.stage.run(HOME, f"ha-manager migrate vm:100 {SURVIVOR}")
    agent.watch(4.0, times=15)
    agent.watch(900.0)

    assert (site.model.owner(100), agent.losses()) == (SURVIVOR, [])


def test_alert_that_an_earlier_release_has_sent_ends_as_lost(site: HaRecovery, warned: Agent) -> None:
    stored = encode(warned.state)
    for entry in stored["tracked"].values():
        del entry["data"]
    warned.state = decode(AlertState, stored)
    site.stage.power_on(HOME)
    site.wait(2000.0)
    warned.watch()

    assert warned.states(POWER_ON) == ["firing", "lost"]


@pytest.mark.parametrize(
    ("kind", "node", "has_disk", "state"),
    [
        (IMPORT_PENDING, HOME, True, "unknown"),
        (IMPORT_PENDING, HOME, False, "lost"),
        (ONLY_REPLICAS_REMAIN, HOME, True, "resolved"),
        (ONLY_REPLICAS_REMAIN, "pve02", True, "unknown"),
    ],
)
def test_end_of_an_alert_about_current_disks_depends_on_those_disks(
    kind: Kind, node: str, state: str, site: HaRecovery, *, has_disk: bool
) -> None:
    agent, located = agent_of(site), Located(kind.finding("100", "the data is at risk"), frozenset({node}))
    agent.state = AlertState(tracked={located.key: Tracked(located, sent=1, present_for=60.0)})
    if not has_disk:
        del site.model.pools.volumes[HOME][DISK]
    agent.watch()

    assert agent.states(kind) == [state]


def test_every_channel_presents_a_loss_as_critical(site: HaRecovery, warned: Agent) -> None:
    site.stage.power_on(HOME)
    site.wait(2000.0)
    warned.watch(times=1)
    (event,) = (event for event in warned.events if event.state is EventState.LOST)
    document = event_document(event)

    bodies = {kind: json.dumps(webhook_body(document, kind, "1")) for kind in WebhookFormat}
    for text in (*bodies.values(), mail_message(document, Mail(("root",))).decode()):
        assert ("[LOST]" in text, "resolved" in text.lower()) == (True, False)
    assert webhook_body(document, WebhookFormat.GOTIFY)["priority"] == 8
    assert '"attention"' in bodies[WebhookFormat.TEAMS]
    assert (document["state"], document["finding"]["severity"]) == ("lost", "critical")
    assert document.keys() == event_document(AlertEvent(EventState.FIRING, "lab", "pve01", 0.0, event.finding)).keys()


def test_each_action_of_the_guard_is_sent_once_and_is_never_resolved(site: HaRecovery) -> None:
    agent, now = agent_of(site), int(site.stage.now)
    site.model[HOME].outputs["guard"] = (0, f"on\n{now} held 100\n", "")
    agent.watch()
    site.model[HOME].outputs["guard"] = (0, f"on\n{now} held 100\n{now + 100} kept 100 rpool/data/salvage-1-x\n", "")
    agent.watch()
    agent.watch(1800.0)

    assert agent.states("AGT-I-0009") == ["firing", "firing"]
    assert "kept the unreplicated data of guest 100" in agent.events[-1].finding.message
