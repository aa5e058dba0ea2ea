"""Test the decisions of the emulated CRM and LRM on a simulated clock, with the real timeouts.

The tests cover starting, migrating and recovering HA resources, the error state, fencing, maintenance mode and
disarming.
"""

from __future__ import annotations

import pytest

from lab.pve.ha.crm import ERROR
from lab.pve.ha.lrm import active_services
from lab.pve.ha.placement import Affinities, Preference
from tests.lab.pve.ha_cluster import Cluster


@pytest.fixture
def cluster() -> Cluster:
    return Cluster().settled()


def test_crm_starts_a_new_ha_resource_and_its_lrm_confirms_that_it_runs() -> None:
    cluster = Cluster()
    cluster.until("vm:100", "started")
    assert cluster.until("ct:101", "started") <= 10
    cluster.run(30)
    assert cluster.status["service_status"]["vm:100"]["running"] == 1


def test_lrm_restarts_a_stopped_guest_whose_requested_state_is_started(cluster: Cluster) -> None:
    cluster.machines["pve01"].running.clear()
    cluster.run(30)
    assert "vm:100" in cluster.machines["pve01"].running


def test_only_nodes_with_ha_resources_keep_a_watchdog_open(cluster: Cluster) -> None:
    assert {name: machine.watchdog for name, machine in cluster.machines.items()} == {
        "pve01": True,
        "pve02": True,
        "pve03": False,
    }


def test_ha_stops_a_guest_whose_requested_state_is_stopped(cluster: Cluster) -> None:
    cluster.resources["vm:100"]["state"] = "stopped"
    cluster.until("vm:100", "stopped")
    assert "vm:100" not in cluster.machines["pve01"].running


def test_crm_stop_command_sets_the_requested_state_to_stopped(cluster: Cluster) -> None:
    cluster.orders.append("stop vm:100 0")
    cluster.until("vm:100", "stopped")
    assert cluster.resources["vm:100"]["state"] == "stopped"


def test_crm_migrate_command_migrates_a_vm_but_relocates_a_container(cluster: Cluster) -> None:
    cluster.orders += ["migrate vm:100 pve03", "migrate ct:101 pve03"]
    cluster.until("vm:100", "migrate")
    assert cluster.state("ct:101") == "relocate"
    cluster.until("vm:100", "started")
    cluster.run(30)
    assert cluster.machines["pve03"].running == {"vm:100", "ct:101"}


@pytest.mark.parametrize(
    ("order", "expected_log"),
    [
        ("migrate vm:100 pve09", "crm command error - node not online: migrate vm:100 pve09"),
        ("migrate vm:777 pve02", "crm command error - no such service: migrate vm:777 pve02"),
        ("migrate vm:100 pve01", "ignore crm command - service already on target node: migrate vm:100 pve01"),
        ("arm-ha", "ignoring arm-ha command - HA stack is not disarmed"),
        ("dance", "unable to parse crm command: dance"),
    ],
)
def test_crm_only_logs_an_invalid_command_and_moves_no_resource(
    cluster: Cluster, order: str, expected_log: str
) -> None:
    before = {sid: service["node"] for sid, service in cluster.status["service_status"].items()}
    cluster.orders.append(order)
    cluster.run(20)
    assert expected_log in cluster.journal
    assert {sid: service["node"] for sid, service in cluster.status["service_status"].items()} == before


def test_ha_recovers_the_guest_of_a_dead_node_after_about_two_minutes(cluster: Cluster) -> None:
    cluster.pull_plug("pve02")
    died = cluster.now
    cluster.until("ct:101", "fence")
    assert cluster.now - died >= 60
    cluster.until("ct:101", "started")
    assert 120 <= cluster.now - died <= 150
    assert cluster.place("ct:101") in ("pve01", "pve03")
    cluster.run(30)
    assert "fencing: acknowledged - got agent lock for node 'pve02'" in cluster.journal
    assert f"recover service 'ct:101' from fenced node 'pve02' to node '{cluster.place('ct:101')}'" in cluster.journal


def test_crm_does_not_fence_a_node_that_returns_within_a_minute(cluster: Cluster) -> None:
    cluster.machines["pve02"].connected = False
    cluster.run(40)
    assert cluster.status["node_status"]["pve02"] == "unknown"
    cluster.machines["pve02"].connected = True
    cluster.run(120)
    assert cluster.status["node_status"]["pve02"] == "online"
    assert cluster.place("ct:101") == "pve02"
    assert not any("fence" in line for line in cluster.journal)


@pytest.mark.parametrize("seconds", [0, 15, 40])
def test_node_in_fence_state_is_reset_and_its_guests_recovered_even_if_it_reconnects(
    cluster: Cluster, seconds: int
) -> None:
    cluster.machines["pve02"].connected = False
    cluster.until("ct:101", "fence")
    cluster.run(seconds)
    cluster.machines["pve02"].connected = True

    cluster.until("ct:101", "started", seconds=90)
    assert cluster.machines["pve02"].resets == 1
    cluster.run(60)

    assert cluster.status["node_status"]["pve02"] == "online"
    assert cluster.place("ct:101") != "pve02"
    assert [name for name, machine in cluster.machines.items() if "ct:101" in machine.running] == [
        cluster.place("ct:101")
    ]


def test_lrm_lets_its_lock_expire_once_its_node_is_in_fence_state(cluster: Cluster) -> None:
    cluster.status["node_status"]["pve02"] = "fence"
    cluster.run(20)

    assert cluster.lrm_statuses["pve02"].state == "lost_agent_lock"
    assert "node needs to be fenced - releasing agent_lock" in cluster.machines["pve02"].journal
    cluster.run(130)
    assert cluster.machines["pve02"].resets == 1
    assert cluster.status["node_status"]["pve02"] == "online"
    assert "node 'pve02' in fence state but no services to-fence! admin interference?!" in cluster.journal


def test_lrm_without_quorum_loses_its_lock_and_keeps_the_watchdog_open(cluster: Cluster) -> None:
    cluster.machines["pve02"].connected = False
    cluster.run(20)
    assert cluster.lrm_statuses["pve02"].state == "lost_agent_lock"
    assert cluster.machines["pve02"].watchdog


def test_ha_resource_stays_in_recovery_when_no_node_is_eligible(cluster: Cluster) -> None:
    cluster.affinities = Affinities({"ct:101": Preference({"pve02": 0}, strict=True)})
    cluster.pull_plug("pve02")
    cluster.until("ct:101", "recovery")
    cluster.run(100)
    assert cluster.state("ct:101") == "recovery"
    assert "recovering service 'ct:101' from fenced node 'pve02' failed, no recovery node found" in cluster.journal


def test_crm_round_fails_when_a_guest_to_be_recovered_has_no_configuration(cluster: Cluster) -> None:
    cluster.pull_plug("pve02")
    cluster.until("ct:101", "fence")
    del cluster.owners["ct:101"]
    with pytest.raises(ValueError, match="does not exist"):
        cluster.run(200)


def test_ha_resource_that_starts_on_no_node_enters_error_state_until_disabled(cluster: Cluster) -> None:
    for machine in cluster.machines.values():
        machine.works["vm:100", "started"] = ERROR
    cluster.machines["pve01"].running.clear()
    cluster.until("vm:100", "error")
    assert cluster.status["service_status"]["vm:100"]["failed_nodes"][0] == "pve01"
    assert len(cluster.status["service_status"]["vm:100"]["failed_nodes"]) == 2
    cluster.resources["vm:100"]["state"] = "disabled"
    cluster.until("vm:100", "stopped", seconds=20)


def test_ha_resource_enters_error_state_when_its_config_is_moved_manually(cluster: Cluster) -> None:
    cluster.owners["ct:101"] = "pve03"
    cluster.until("ct:101", "error", seconds=90)
    assert cluster.place("ct:101") == "pve02"


def test_ha_maintenance_mode_drains_a_node_and_its_guests_return_afterwards(cluster: Cluster) -> None:
    cluster.orders.append("enable-node-maintenance pve02")
    cluster.until("ct:101", "relocate")
    assert cluster.status["node_status"]["pve02"] == "maintenance"
    cluster.until("ct:101", "started")
    cluster.run(30)
    assert cluster.place("ct:101") != "pve02"
    assert cluster.status["service_status"]["ct:101"]["maintenance_node"] == "pve02"
    assert (cluster.lrm_statuses["pve02"].mode, cluster.machines["pve02"].watchdog) == ("maintenance", False)
    assert active_services(cluster.status, "pve02") == 0

    cluster.orders.append("disable-node-maintenance pve02")
    cluster.run(60)
    assert cluster.place("ct:101") == "pve02"
    assert "maintenance_node" not in cluster.status["service_status"]["ct:101"]


@pytest.mark.parametrize("how", ["reboot", "poweroff"])
def test_crm_does_not_move_guests_back_to_a_node_that_shuts_down_in_maintenance(cluster: Cluster, how: str) -> None:
    cluster.orders.append("enable-node-maintenance pve02")
    cluster.until("ct:101", "relocate")
    cluster.run(60)

    cluster.lrm_statuses["pve02"].stop = how
    cluster.run(30)

    service = cluster.status["service_status"]["ct:101"]
    assert (service["state"], service.get("maintenance_node")) == ("started", "pve02")


def test_lrm_in_maintenance_mode_manages_a_guest_that_arrives_late(cluster: Cluster) -> None:
    cluster.orders += ["enable-node-maintenance pve01", "enable-node-maintenance pve02"]
    cluster.run(10)
    cluster.orders.append("enable-node-maintenance pve03")
    cluster.run(120)

    cluster.orders.append("disable-node-maintenance pve01")
    cluster.run(120)

    assert {(cluster.place(sid), cluster.state(sid)) for sid in ("vm:100", "ct:101")} == {("pve01", "started")}


def test_lrm_restart_freezes_its_resources_and_releases_the_lock_and_watchdog(cluster: Cluster) -> None:
    cluster.lrm_statuses["pve01"].stop = "restart"
    cluster.run(30)
    assert cluster.state("vm:100") == "freeze"
    assert cluster.reports["pve01"]["mode"] == "restart"
    assert (cluster.machines["pve01"].watchdog, cluster.machines["pve01"].lock) == (False, False)
    assert "vm:100" in cluster.machines["pve01"].running


def test_node_reboot_stops_its_ha_guests_and_frozen_guests_are_not_recovered(cluster: Cluster) -> None:
    cluster.lrm_statuses["pve01"].stop = "reboot"
    cluster.run(40)
    assert cluster.machines["pve01"].running == set()
    cluster.pull_plug("pve01")
    cluster.run(300)
    assert (cluster.state("vm:100"), cluster.place("vm:100")) == ("freeze", "pve01")


def test_disarm_ha_freezes_resources_and_closes_all_watchdogs_until_arm_ha(cluster: Cluster) -> None:
    cluster.orders.append("disarm-ha freeze")
    began = cluster.now
    while (cluster.manager.disarm or {}).get("state") != "disarmed":
        cluster.step()
    assert cluster.now - began <= 40
    assert {agent.mode for agent in cluster.lrm_statuses.values()} == {"disarm"}
    assert not any(machine.watchdog for machine in cluster.machines.values())
    assert cluster.state("vm:100") == "freeze"

    cluster.orders += ["migrate vm:100 pve03", "enable-node-maintenance pve03", "disarm-ha ignore"]
    cluster.run(30)
    assert "ignoring maintenance command for node pve03 - HA stack is disarmed" in cluster.journal
    assert "ignoring disarm-ha command - already in disarm state (disarmed)" in cluster.journal
    assert (cluster.state("vm:100"), cluster.place("vm:100")) == ("freeze", "pve01")

    cluster.orders.append("arm-ha")
    cluster.settled()
    assert cluster.place("vm:100") == "pve01"
    assert cluster.machines["pve01"].watchdog


@pytest.mark.parametrize(("mode", "node"), [("ignore", "pve03"), ("freeze", "pve01")])
def test_arm_ha_follows_a_manually_moved_guest_only_after_the_mode_ignore(
    cluster: Cluster, mode: str, node: str
) -> None:
    cluster.orders.append(f"disarm-ha {mode}")
    cluster.run(60)
    cluster.machines["pve01"].running.clear()
    cluster.owners["vm:100"] = "pve03"

    cluster.orders.append("arm-ha")
    cluster.run(20)

    assert cluster.manager.disarm is None
    assert cluster.place("vm:100") == node


def test_disarm_ha_is_deferred_until_a_running_migration_finishes(cluster: Cluster) -> None:
    cluster.orders.append("migrate vm:100 pve03")
    cluster.until("vm:100", "migrate")
    cluster.orders.append("disarm-ha freeze")
    cluster.run(60)
    assert "deferring disarm - service 'vm:100' is in 'migrate' state" in cluster.journal
    assert (cluster.state("vm:100"), cluster.place("vm:100")) == ("freeze", "pve03")
    assert cluster.manager.disarm == {"mode": "freeze", "state": "disarmed"}


def test_ha_moves_a_guest_to_the_node_with_the_higher_affinity_priority(cluster: Cluster) -> None:
    cluster.affinities = Affinities({"vm:100": Preference({"pve01": 1, "pve03": 2}, strict=False)})
    cluster.run(60)
    assert cluster.place("vm:100") == "pve03"


def test_ha_moves_a_guest_off_a_node_named_in_a_negative_node_affinity_rule(cluster: Cluster) -> None:
    cluster.affinities = Affinities({"vm:100": Preference({"pve01": 0, "pve02": 0}, strict=True, away=True)})
    cluster.run(60)
    assert cluster.place("vm:100") == "pve03"


def test_ha_leaves_a_guest_on_a_lower_priority_node_when_failback_is_off(cluster: Cluster) -> None:
    cluster.resources["vm:100"]["failback"] = "0"
    cluster.affinities = Affinities({"vm:100": Preference({"pve01": 1, "pve03": 2}, strict=False)})
    cluster.run(60)
    assert cluster.place("vm:100") == "pve01"


def test_ha_places_guests_together_or_apart_according_to_resource_affinity(cluster: Cluster) -> None:
    both = frozenset({"vm:100", "ct:101"})
    cluster.affinities = Affinities(together=(both,))
    cluster.run(60)
    assert cluster.place("vm:100") == cluster.place("ct:101")
    cluster.affinities = Affinities(apart=(both,))
    cluster.run(60)
    assert cluster.place("vm:100") != cluster.place("ct:101")


def test_guest_keeps_running_after_it_is_removed_from_ha(cluster: Cluster) -> None:
    del cluster.resources["vm:100"]
    cluster.run(20)
    assert "vm:100" not in cluster.status["service_status"]
    assert "vm:100" in cluster.machines["pve01"].running
