"""Rescues with a second failure, or with a guest that the first command leaves behind."""

import json
from contextlib import contextmanager

import pytest

from pvefleet.features.guests import owed_program
from tests.walk.site import Guest, Site

STATUS = "pvefleet cluster.status"


def failover(node):
    return f"pvefleet guest.failover {node} --start unless-stopped"


@contextmanager
def cluster(directory, guest, targets=(), *, nodes=3, on="pve03", backup=False, lvm=False):
    site = Site(directory, nodes, lvm=lvm)
    with site.running():
        site.add(guest, on, targets, backup=backup)
        site.wait(100.0)
        yield site


def text(site):
    return " ".join(site.screen_text.split())


def second_failure(site, *, salvage):
    """pve03 fails and returns. Then pve01, which has taken the guest, fails."""
    site.die("pve03")
    assert site.type(failover("pve03")) == 0
    site.come_back("pve03")
    assert not salvage or site.type("pvefleet guest.salvage pve03") == 0
    site.die("pve01")
    site.type(f"{failover('pve01')} --off pve01='plug pulled'")


def assert_not_ok_while_down(site):
    assert not (site.turn() == "ok" and site.down_guests()), "the status is OK, but guest 100 is down"


def test_a_guest_that_the_failover_leaves_behind_is_owed_a_start(tmp_path):
    with cluster(tmp_path, Guest(100, "nothing")) as site:
        site.add(Guest(101, "shared"), "pve03")
        site.die("pve03")
        assert site.type(failover("pve03")) == 0
        site.come_back("pve03")
        assert_not_ok_while_down(site)


def test_a_restore_with_default_options_keeps_the_start_owed(tmp_path):
    with cluster(tmp_path, Guest(100, "backup"), backup=True) as site:
        site.die("pve03")
        assert site.type("pvefleet guest.restore 100") == 0
        site.come_back("pve03")
        assert_not_ok_while_down(site)


def test_a_start_is_still_owed_when_the_takeover_node_returns(tmp_path):
    with cluster(tmp_path, Guest(100, "replica"), ["pve01"]) as site:
        second_failure(site, salvage=False)
        site.come_back("pve01")
        assert_not_ok_while_down(site)


def test_a_salvaged_disk_counts_as_a_copy(tmp_path):
    with cluster(tmp_path, Guest(100, "replica"), ["pve01"]) as site:
        second_failure(site, salvage=True)
        assert "only copy" not in text(site), site.screen_text
        assert "salvage-" in text(site), site.screen_text


def test_a_second_failover_has_a_way_that_destroys_nothing(tmp_path):
    with cluster(tmp_path, Guest(100, "replica"), ["pve01"], backup=True) as site:
        second_failure(site, salvage=False)
        site.turn()
        assert (site.down_guests(), site.faults) == ([], []), site.screen_text


def test_the_newest_disk_is_not_forgotten_when_the_target_of_a_restore_dies(tmp_path):
    with cluster(tmp_path, Guest(100, "backup", onboot=True), nodes=5, backup=True) as site:

        def dying_restore(call):
            site.stage.call_later(5, lambda: site.cut(call.name))
            site.model.shared.confs[call.name, "qemu", 100] = "lock: create\n"
            site.model.update_guest_lists(100)
            yield 60.0

        site.die("pve03")
        site.stage.on("^qmrestore", dying_restore, times=1)
        site.turn("pvefleet guest.restore 100 --start all")
        for node in list(site.off):
            site.come_back(node)
        assert not (site.turn() == "ok" and site.forgotten()), "the status is OK, but pve03 has unsaved data"


def test_a_job_that_has_never_run_is_no_rescue(tmp_path):
    with cluster(tmp_path, Guest(100, "replica", should_run=False), ["pve02"], on="pve01") as site:
        site.stage.run("pve01", "pvesr create-local-job 100-1 pve03")
        site.die("pve03")
        site.type(STATUS)
        assert "guest.start" not in site.last, site.screen_text
        assert "REP-W-0027" not in text(site), site.screen_text


def test_the_failover_and_the_restore_do_not_advise_each_other(tmp_path):
    with cluster(tmp_path, Guest(100, "replica"), backup=True) as site:
        site.stage.run("pve03", "pvesr create-local-job 100-0 pve01")
        site.replicate(100)
        site.stage.run("pve03", "qm set 100 --scsi1 local-zfs:vm-100-disk-1,size=4G")
        site.model.add_disks(100)
        site.die("pve03")
        is_refused = site.type(failover("pve03")) == 3 and "guest.restore" in site.last
        site.type("pvefleet guest.restore 100 --start all", **{"reset to backup' to continue": ""})
        assert not (is_refused and "guest.failover pve03" in text(site)), site.screen_text


def test_a_template_does_not_keep_the_last_line_from_protecting_data(tmp_path):
    with cluster(tmp_path, Guest(100, "replica", is_ha=True), ["pve01"]) as site:
        site.add(Guest(101, "template", should_run=False), "pve03")
        site.die("pve03")
        site.turn()
        site.come_back("pve03", 2000.0)
        assert site.faults == []


@pytest.mark.parametrize("is_salvaged", [False, True])
@pytest.mark.parametrize("lvm", [False, True])
def test_a_restored_guest_starts_from_its_old_disk_if_the_second_node_fails_too(tmp_path, lvm, is_salvaged):
    with cluster(tmp_path, Guest(100, "backup"), backup=True, lvm=lvm) as site:
        old_writes = site.ledger.attached(100, "pve03")[0].writes
        site.die("pve03")
        site.turn()
        second = site.model.owner(100)
        site.come_back("pve03")
        assert not is_salvaged or site.type("pvefleet guest.salvage pve03") == 0
        site.die(second)
        site.turn()

        assert list(site.model.nodes_running(100)) == ["pve03"], "\n".join(site.log)
        assert site.ledger.attached(100, "pve03")[0].writes >= old_writes
        site.come_back(second)
        assert (site.turn(), site.forgotten(), site.faults) == ("ok", [], []), "\n".join(site.log)


def test_a_backup_that_is_newer_than_the_old_disk_is_preferred(tmp_path):
    with cluster(tmp_path, Guest(100, "replica"), ["pve01"]) as site:
        site.die("pve03")
        assert site.type(failover("pve03")) == 0
        site.come_back("pve03")
        site.back_up(100)
        site.die("pve01")

        assert site.type(f"{failover('pve01')} --off pve01='plug pulled'") == 3
        assert "FOV-W-0033" in text(site)
        assert site.last.endswith("guest.restore 100"), site.screen_text


@pytest.mark.parametrize("returns_first", [False, True])
def test_a_guest_that_ha_recovers_after_the_salvage_gets_its_best_copy(tmp_path, returns_first):
    with cluster(tmp_path, Guest(100, "replica", is_ha=True), ["pve01"]) as site:
        site.die("pve03")
        site.turn()
        site.come_back("pve03")
        assert site.type("pvefleet guest.salvage pve03") == 0
        assert "a recovery by HA on pve03 fails for lack of disks" in text(site)
        site.die("pve01", 400.0)
        if returns_first:
            site.come_back("pve01")
        site.turn()

        assert list(site.model.nodes_running(100)) == ["pve01" if returns_first else "pve03"], "\n".join(site.log)
        if not returns_first:
            site.come_back("pve01")
        site.turn()
        site.wait(1000.0)
        assert (site.turn(), site.forgotten(), site.faults) == ("ok", [], []), "\n".join(site.log)


def test_a_refused_failover_records_the_start_and_a_discard_ends_it(tmp_path):
    with cluster(tmp_path, Guest(100, "nothing")) as site:
        site.die("pve03")
        assert site.type(f"{failover('pve03')} --plan") == 3
        assert owed_program.RECORD not in site.model.shared.files
        assert site.type(failover("pve03")) == 3
        site.type(STATUS)
        assert "HLD-W-0002" in text(site)

        assert site.type("pvefleet guest.start 100 --discard") == 0
        assert site.type(failover("pve03")) == 3
        site.come_back("pve03")
        assert site.type(STATUS) == 0, site.screen_text


def test_guest_backups_lists_every_copy(tmp_path):
    with cluster(tmp_path, Guest(100, "two-jobs"), ["pve01", "pve02"], backup=True) as site:
        site.die("pve03")
        assert site.type(f"{failover('pve03')} --to pve02") == 0
        site.come_back("pve03")

        def copies():
            site.type("pvefleet guest.backups 100 --json")
            (guest,) = json.loads(site.screen_text)["guests"]
            assert len(guest["backups"]) == 1
            return {(copy["kind"], copy["node"], copy["complete"], copy["unique"]) for copy in guest["copies"]}

        others = {("attached", "pve02", True, True), ("replica", "pve01", True, False)}
        assert copies() == {*others, ("former-owner", "pve03", True, True)}
        assert site.type("pvefleet guest.salvage pve03") == 0
        assert copies() == {*others, ("salvaged", "pve03", True, True)}


@pytest.mark.parametrize("first", [Guest(100, "replica"), Guest(100, "nothing")], ids=lambda guest: guest.kind)
def test_the_guests_of_a_second_dead_node_do_not_wait_for_the_repair_of_the_first(tmp_path, first):
    with cluster(tmp_path, first, ["pve03"] if first.kind == "replica" else [], on="pve01") as site:
        site.add(Guest(101, "shared"), "pve02")
        site.cut("pve01")
        site.die("pve02")
        assert site.turn() == "manual"
        assert site.model.nodes_running(101) == ["pve03"]


def test_an_isolated_node_is_made_safe_to_reconnect_without_unplugging_it(tmp_path):
    site = Site(tmp_path)
    with site.running():
        site.add(Guest(100, "replica", is_ha=True), "pve01", ["pve02"], prefers_home=True)
        site.wait(100.0)
        site.isolate("pve01", 400.0, is_reachable=True)
        site.turn()
        assert not any("runbook.run" in line for line in site.log if line.startswith("$"))
        site.come_back("pve01")
        assert (site.faults, site.ledger.unreported) == ([], {})


def test_a_refused_failover_does_not_advise_a_reconnection_while_ha_recovers_a_replicated_guest(tmp_path):
    site = Site(tmp_path, bmc=True)
    with site.running():
        site.add(Guest(100, "replica", is_ha=True), "pve01", ["pve02"])
        site.add(Guest(101, "nothing"), "pve01")
        site.wait(100.0)
        site.isolate("pve01", 30.0, is_reachable=False)
        assert site.type(failover("pve01")) == 3
        assert "Keep pve01 out of the cluster" in text(site)
        assert site.last.endswith(" cluster.status --watch 10")


def test_no_failback_is_advised_to_a_node_that_the_ha_rules_do_not_prefer(tmp_path):
    site = Site(tmp_path)
    with site.running():
        site.add(Guest(100, "replica", is_ha=True), "pve01", ["pve02"])
        site.die("pve01")
        site.turn()
        site.model.ha.rules = ""
        site.model.node_affinity("prefer", "vm:100", "pve02:2,pve01")
        site.come_back("pve01")
        assert site.turn() == "ok"
        assert site.model.nodes_running(100) == ["pve02"]


def test_a_container_that_a_failed_failback_has_stopped_is_owed_its_start(tmp_path):
    with cluster(tmp_path, Guest(100, "shared", is_ct=True)) as site:
        site.die("pve03")
        assert site.type(failover("pve03")) == 0
        site.come_back("pve03")
        owner = site.model.owner(100)
        site.model.statuses(100)[100] = "stopped"
        site.model.set_lock(100, "migrate")
        assert site.type("pvefleet guest.unlock 100") == 0
        site.type(STATUS)
        assert "should be running" not in text(site)

        site.model.set_lock(100, "migrate")
        site.model.finished_task(owner, "vzmigrate", 100, at=site.stage.now, status="migration aborted")
        assert site.type("pvefleet guest.unlock 100") == 0
        assert site.last.endswith(" guest.start 100")
        site.type(STATUS)
        assert f"guest 100 on {owner} should be running" in text(site)


def test_without_quorum_the_status_warns_of_the_node_whose_return_overwrites_data(tmp_path):
    with cluster(tmp_path, Guest(100, "replica", is_ha=True), ["pve01"]) as site:
        site.die("pve03")
        site.die("pve02", 10.0)
        site.type(STATUS)
        assert "The return of pve03 may overwrite the unreplicated data of guest 100" in text(site)
        assert "The return of pve02" not in text(site)


def test_a_guest_is_protected_before_ha_can_recover_it_from_the_second_dead_node(tmp_path):
    site = Site(tmp_path)
    with site.running():
        site.add(Guest(100, "replica", is_ha=True), "pve03", ["pve01"], prefers_home=True)
        site.wait(100.0)
        site.cut("pve01")
        site.die("pve03")
        site.turn()
        assert not any("finished with errors" in line for line in site.log)
        site.come_back("pve01", 400.0)
        assert site.model.nodes_running(100) == ["pve01"]
        site.come_back("pve03")

        assert site.turn() == "ok"
        assert (site.faults, site.ledger.unreported, site.forgotten()) == ([], {}, [])
        assert "failback 0" not in site.model.ha.resources


def test_an_ha_guest_whose_nodes_are_all_dead_is_restored_and_returns_home(tmp_path):
    with cluster(tmp_path, Guest(100, "replica", is_ha=True), ["pve01"], backup=True) as site:
        site.cut("pve01")
        site.die("pve03")
        site.turn()
        site.wait(300.0)
        site.turn()
        assert site.model.nodes_running(100) == ["pve02"]
        site.come_back("pve01")
        site.come_back("pve03")

        assert site.turn() == "ok"
        assert (site.model.nodes_running(100), site.faults, site.forgotten()) == (["pve03"], [], [])


def test_without_the_agent_a_guest_that_a_crash_has_stopped_is_reported(tmp_path):
    with cluster(tmp_path, Guest(100, "nothing")) as site:
        site.add(Guest(101, "nothing", should_run=False), "pve03")
        site.die("pve03", 30.0)
        site.come_back("pve03")
        site.type(STATUS)
        assert "guest 100 on pve03 has been down since its crash" in text(site)


def test_a_failover_without_a_statement_leads_to_the_protection_of_what_ha_recovers(tmp_path):
    with cluster(tmp_path, Guest(100, "replica", is_ha=True), ["pve01"]) as site:
        site.add(Guest(101, "shared"), "pve03")
        site.isolate("pve03", 30.0, is_reachable=False)
        assert site.type(failover("pve03")) == 3
        assert "is not confirmed down" in text(site)
        assert site.last.endswith(" cluster.status --watch 10")


def test_the_failback_to_the_first_dead_node_is_suspended_while_the_second_has_the_guest(tmp_path):
    site = Site(tmp_path)
    with site.running():
        site.add(Guest(100, "replica", is_ha=True), "pve03", ["pve01"], prefers_home=True)
        site.wait(100.0)
        site.die("pve03")
        site.die("pve01")
        site.turn()
        site.come_back("pve01")
        site.come_back("pve03")
        assert (site.turn(), site.faults, site.ledger.unreported) == ("ok", [], {})


def test_the_salvage_of_several_guests_advises_a_command_that_exists(tmp_path):
    with cluster(tmp_path, Guest(100, "replica"), ["pve01"]) as site:
        site.add(Guest(101, "replica"), "pve03", ["pve01"])
        site.wait(100.0)
        second_failure(site, salvage=True)
        site.come_back("pve01")
        assert site.type("pvefleet guest.salvage pve01") == 0
        assert site.type(site.last.removeprefix("next: ")) == 0, site.screen_text


def test_a_stopped_ha_guest_that_was_recovered_without_its_disks_returns_to_them(tmp_path):
    with cluster(tmp_path, Guest(100, "replica", is_ha=True), ["pve01"]) as site:
        site.by_hand(100, "shutdown")
        site.guests[100].should_run = False
        site.die("pve03")
        site.turn()
        site.come_back("pve03")
        assert site.type("pvefleet guest.salvage pve03") == 0
        site.die("pve01")
        site.come_back("pve01")

        assert site.turn() == "ok", "\n".join(site.log)
        assert site.ledger.attached(100, site.model.owner(100))
        assert (site.model.nodes_running(100), site.faults) == ([], [])
        assert not any("old-vm-100" in line or "ha-manager remove" in line for line in site.log)


def test_a_guest_that_was_stopped_on_a_node_that_is_now_dead_does_not_count_as_crashed(tmp_path):
    with cluster(tmp_path, Guest(100, "shared")) as site:
        site.die("pve03")
        assert site.type(f"{failover('pve03')} --to pve01") == 0
        site.by_hand(100, "shutdown")
        site.come_back("pve03")
        assert site.type("pvefleet guest.failback pve03") == 0
        site.die("pve01")
        site.type(STATUS)
        assert "HLD-W" not in text(site)


TIMED_OUT, FAILED, EMPTY = (124, "", ""), (1, "", "failed"), (0, "", "")


@pytest.mark.parametrize(
    ("source", "answer", "code"),
    [
        *(("running-before-boot", answer, "HLD-W-0005") for answer in (TIMED_OUT, FAILED, EMPTY)),
        *(("task-history", answer, "HLD-W-0005") for answer in (TIMED_OUT, FAILED)),
        *((source, TIMED_OUT, "HLD-W-0004") for source in ("boot-records", "guest-configs")),
    ],
)
def test_status_reports_a_guest_that_a_crash_has_stopped_although_a_source_is_unread(tmp_path, source, answer, code):
    with cluster(tmp_path, Guest(100, "nothing")) as site:
        site.die("pve03", 30.0)
        site.come_back("pve03")
        for node in site.model.nodes.values():
            node.outputs[source] = answer

        assert site.type(STATUS) == 4
        assert code in text(site)


@pytest.mark.parametrize("answer", [TIMED_OUT, EMPTY])
def test_missing_statistics_raise_no_doubt_about_a_guest_that_was_stopped_on_purpose(tmp_path, answer):
    with cluster(tmp_path, Guest(100, "nothing")) as site:
        site.by_hand(100, "shutdown")
        site.die("pve03", 30.0)
        site.come_back("pve03")
        site.model["pve03"].outputs["running-before-boot"] = answer

        site.type(STATUS)

        assert "HLD-W" not in text(site)


def test_a_guest_that_a_crash_has_stopped_is_started_while_another_node_is_dead(tmp_path):
    with cluster(tmp_path, Guest(100, "nothing")) as site:
        site.die("pve03", 30.0)
        site.come_back("pve03")
        site.die("pve01")

        assert site.turn() == "manual", "\n".join(site.log)
        assert site.model.nodes_running(100) == ["pve03"]
