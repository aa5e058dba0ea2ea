"""Rescues with a second failure, or with a guest that the first command leaves behind."""

from contextlib import contextmanager

from tests.walk.site import Guest, Site

STATUS = "pvefleet cluster.status"


def failover(node):
    return f"pvefleet guest.failover {node} --start unless-stopped"


@contextmanager
def cluster(directory, guest, targets=(), *, nodes=3, on="pve03", backup=False):
    site = Site(directory, nodes)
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
