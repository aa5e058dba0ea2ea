"""A restore puts all disks of a VM on one storage. If its node fails too, the guest gets its old volumes back."""

import re
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from unittest.mock import patch

import pytest

from tests.support.in_memory.state.pools import DATA, Volume
from tests.support.old_disks import assert_runs_on_old_disks, disks
from tests.walk.site import Guest, Site

pytestmark = pytest.mark.slow

ZFS, LVM, FILES, THICK = "local-zfs", "local-lvm", "files", "thick"
KINDS = {LVM: "lvmthin", FILES: "dir", THICK: "lvm"}
# The old volumes, and the storage of each disk after the restore.
LAYOUTS = {
    "zfs to lvm": ((f"{ZFS}:vm-100-disk-1", f"{ZFS}:vm-100-disk-0"), (LVM, LVM)),
    "lvm to zfs": ((f"{LVM}:vm-100-disk-0",), (ZFS,)),
    "both to zfs": ((f"{LVM}:vm-100-disk-0", f"{ZFS}:vm-100-disk-0"), (ZFS, ZFS)),
    "both to lvm": ((f"{ZFS}:vm-100-disk-0", f"{LVM}:vm-100-disk-0"), (LVM, LVM)),
    "both stay": ((f"{ZFS}:vm-100-disk-0", f"{LVM}:vm-100-disk-0"), (ZFS, LVM)),
    "lvm stays": ((f"{LVM}:vm-100-disk-0", f"{LVM}:vm-100-disk-1"), (LVM, LVM)),
}
WITHOUT_SNAPSHOTS = {
    "files stay": ((f"{FILES}:100/vm-100-disk-1.qcow2", f"{FILES}:100/vm-100-disk-0.raw"), (FILES, FILES)),
    "files to zfs": ((f"{FILES}:100/vm-100-disk-0.qcow2",), (ZFS,)),
    "file and zfs": ((f"{ZFS}:vm-100-disk-0", f"{FILES}:100/vm-100-disk-0.raw"), (ZFS, ZFS)),
    "file and lvm": ((f"{LVM}:vm-100-disk-2", f"{FILES}:100/vm-100-disk-0.raw"), (LVM, LVM)),
    "thick to lvm": ((f"{THICK}:vm-100-disk-0",), (LVM,)),
}


def configure(world, volumes):
    lines = (f"scsi{number}: {volume},discard=on,size=4G\n" for number, volume in enumerate(volumes))
    world.shared.confs[world.place(100)] = "name: vm100\nmemory: 512\n" + "".join(lines)


def add_volume(world, node, volume, content):
    storage, _, name = volume.partition(":")
    world.plain_volumes[node, volume] = content
    world.storage_contents[node][storage, KINDS[storage]] += (name,)


def with_duplication(site, native, node, command):
    """Carry out the advised duplication of disks. test_copy_advice.py runs such commands on real files."""
    paths = re.findall(r"qemu-img convert .*? (/\S+) (/\S+)\.part ", command)
    for pair in paths:
        old, new = (path.replace("/srv/images/", f"{FILES}:").replace("/dev/big/", f"{THICK}:") for path in pair)
        add_volume(site.model, node, new, replace(site.model.plain_volumes[node, old], origin=f"duplicate of {old}"))
    return 0 if paths else native(node, command)


@contextmanager
def after_second_failure(directory, layout, *, is_salvaged=False, before=lambda *_: None):
    """Restore the guest of pve03, and let its new node fail after pve03 has returned. Provide the old disks."""
    site, (volumes, storages) = Site(directory), (LAYOUTS | WITHOUT_SNAPSHOTS)[layout]
    world = site.model
    world.storage_cfg += f"\nlvmthin: {LVM}\n\tcontent images,rootdir\n\tthinpool data\n\tvgname pve\n"
    world.storage_cfg += (
        f"\ndir: {FILES}\n\tpath /srv\n\tcontent images\n\nlvm: {THICK}\n\tvgname big\n\tcontent images\n"
    )
    with site.running(), patch.object(site, "native", partial(with_duplication, site, site.native)):
        site.add(Guest(100, "backup"), "pve03")
        for contents in world.storage_contents.values():
            contents.update(dict.fromkeys(KINDS.items(), ()))
        first = world.pools.volumes["pve03"].pop(f"{DATA}/vm-100-disk-0")
        for volume, content in zip(volumes, (first, Volume()), strict=False):
            storage, _, name = volume.partition(":")
            if storage == ZFS:
                world.pools.volumes["pve03"][f"{DATA}/{name}"] = content
            else:
                add_volume(world, "pve03", volume, content)
        configure(world, volumes)
        site.back_up(100)
        (volid,), targets = world.archives, iter(storages)
        world.archives[volid] = re.sub(r"(?m)(?<=^scsi\d: )[\w-]+", lambda _: next(targets), world.archives[volid])
        world.archives[volid] = re.sub(r"(?m)^(scsi\d: local-\w+:)100/([\w-]+)\.\w+", r"\1\2", world.archives[volid])
        site.wait(100.0)
        old = disks(site, "pve03")
        site.die("pve03")
        site.turn()
        second = world.owner(100)
        assert world.config(100).options["scsi0"].startswith(f"{storages[0]}:"), "\n".join(site.log)
        site.come_back("pve03")
        assert not is_salvaged or site.type("pvefleet guest.salvage pve03") == 0, site.screen_text
        before(site, second)
        site.die(second)
        yield site, second, old


@pytest.mark.parametrize("is_salvaged", [False, True])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_guest_starts_from_its_old_disks_on_their_storages(tmp_path, layout, is_salvaged):
    with after_second_failure(tmp_path, layout, is_salvaged=is_salvaged) as (site, second, old):
        site.turn()
        assert_runs_on_old_disks(site, old)
        assert site.model.config(100).options["scsi0"] == f"{LAYOUTS[layout][0][0]},discard=on,size=4G"
        site.come_back(second)
        assert (site.turn(), site.faults) == ("ok", []), "\n".join(site.log)


def assert_runs_on_duplicates(site, layout, old):
    assert list(site.model.nodes_running(100)) == ["pve03"], "\n".join(site.log)
    for (key, disk), volume in zip(disks(site, "pve03").items(), WITHOUT_SNAPSHOTS[layout][0], strict=True):
        if volume.startswith((FILES, THICK)):
            assert disk.origin == f"duplicate of {volume}"
            assert site.model.plain_volumes["pve03", volume] is old[key]
        else:
            assert disk is old[key]


@pytest.mark.parametrize("layout", WITHOUT_SNAPSHOTS)
def test_the_guest_starts_from_duplicates_of_old_disks_that_no_snapshot_can_save(tmp_path, layout):
    with after_second_failure(tmp_path, layout, is_salvaged=" and " in layout) as (site, second, old):
        site.turn()
        site.turn()
        assert_runs_on_duplicates(site, layout, old)
        site.come_back(second)
        assert (site.turn(), site.faults) == ("ok", []), "\n".join(site.log)


@pytest.mark.parametrize("is_salvaged", [False, True])
@pytest.mark.parametrize("owner", ["pve03", "another node"])
@pytest.mark.parametrize("layout", [*list(LAYOUTS)[:4], "file and zfs", "file and lvm", "files to zfs"])
def test_a_guest_on_a_running_node_without_its_disks_gets_its_old_disks(tmp_path, layout, owner, is_salvaged):
    def salvage(site, _):
        if is_salvaged and layout != "files to zfs":
            assert site.type("pvefleet guest.salvage pve03") == 0, site.screen_text

    with after_second_failure(tmp_path, layout, before=salvage) as (site, second, old):
        (owner,) = {"pve03"} & {owner} or {"pve01", "pve02"} - {second}
        confs = site.model.shared.confs
        place = site.model.place(100)
        confs[(owner, *place[1:])] = confs.pop(place)
        site.model.update_guest_lists(100)
        # Without any volume, an in-memory node has no pool.
        site.model.pools.volumes.setdefault(owner, {})[f"{DATA}/vm-999-disk-0"] = Volume()
        for _ in range(3):
            site.turn("pvefleet guest.start 100", commands=2)
            if list(site.model.nodes_running(100)):
                break
        if layout in LAYOUTS:
            assert_runs_on_old_disks(site, old)
        else:
            assert_runs_on_duplicates(site, layout, old)


def test_the_snapshots_in_the_configuration_keep_their_volumes(tmp_path):
    with after_second_failure(tmp_path, "lvm to zfs") as (site, second, _):
        confs, snapshot = site.model.shared.confs, f"\n[before]\nscsi0: {ZFS}:vm-100-disk-0,size=4G\nsnaptime: 1\n"
        confs[site.model.place(100)] += snapshot
        assert site.type(f"pvefleet guest.failover {second} --off {second}='plug pulled'") == 0, site.screen_text
        assert site.model.shared.confs[site.model.place(100)].endswith(snapshot)


@pytest.mark.parametrize("failing", ["awk", "mv -n"])
@pytest.mark.parametrize("layout", ["zfs to lvm", "both to zfs"])
def test_a_new_failover_completes_one_that_has_failed_around_the_new_configuration(tmp_path, layout, failing):
    with after_second_failure(tmp_path, layout) as (site, second, old):
        for key, volume in old.items():
            volume.origin = f"old {key}"
        run_script = site.stage.run_script

        def fail_in_the_move(node, argv, text):
            *broken, text = (part.replace(f'"$MOVE_SECONDS" {failing}', "5 false") for part in (*argv, text))
            return run_script(node, broken, text)

        with patch.object(site.stage, "run_script", fail_in_the_move):
            assert site.type(f"pvefleet guest.failover {second} --off {second}='plug pulled'") != 0
        assert site.model.owner(100) == second
        site.turn()
        assert list(site.model.nodes_running(100)) == ["pve03"], "\n".join(site.log)
        # On LVM, the guest starts from the snapshot that the first failover has taken.
        assert [volume.origin for volume in disks(site, "pve03").values()] == [f"old {key}" for key in old]


@pytest.mark.parametrize("command", ["zfs snapshot", "lvcreate"])
def test_the_rescue_completes_if_the_home_fails_again_while_its_disks_are_saved(tmp_path, command):
    with after_second_failure(tmp_path, "both to zfs", is_salvaged=True) as (site, second, old):
        for key, volume in old.items():
            volume.origin = f"old {key}"
        cuts = [lambda: site.cut("pve03")]
        site.stage.after(f"^{command} ", lambda _call: cuts and cuts.pop()())
        assert site.type(f"pvefleet guest.failover {second} --off {second}='plug pulled'") != 0
        site.come_back("pve03")
        site.turn()
        assert list(site.model.nodes_running(100)) == ["pve03"], "\n".join(site.log)
        assert [volume.origin for volume in disks(site, "pve03").values()] == [f"old {key}" for key in old]
        site.come_back(second)
        assert (site.turn(), site.faults) == ("ok", []), "\n".join(site.log)


def test_an_undo_gives_the_failed_node_its_own_volumes_back(tmp_path):
    with after_second_failure(tmp_path, "zfs to lvm") as (site, second, _):
        before, run_script = dict(site.model.config(100).options), site.stage.run_script

        def cut_after_the_move(node, argv, text):
            result = run_script(node, argv, text)
            if "pvefleet-move" in text:
                site.cut(node)
            return result

        with patch.object(site.stage, "run_script", cut_after_the_move):
            assert site.type(f"pvefleet guest.failover {second} --off {second}='plug pulled'") != 0
        assert site.model.config(100).options != before
        run = re.search(r"run (\d{8}-\S+)", site.screen_text)[1]
        site.come_back("pve03")

        assert site.type(f"pvefleet run.undo {run}") == 0, site.screen_text
        assert (site.model.owner(100), site.model.config(100).options) == (second, before)


def test_no_last_line_moves_a_guest_to_older_disks_while_it_has_one_of_its_own(tmp_path):
    def lose_one_disk(site, second):
        site.stage.run(second, "qm stop 100")
        site.stage.run(second, "lvrename /dev/pve/vm-100-disk-1 /dev/pve/lost")
        assert site.type("pvefleet guest.start 100") != 0
        assert "lvrename" not in site.screen_text
        site.stage.run(second, "lvrename /dev/pve/vm-100-disk-0 /dev/pve/lost-too")
        assert site.type("pvefleet guest.start 100") != 0
        assert "lvrename" in site.screen_text

    with after_second_failure(tmp_path, "lvm stays", is_salvaged=True, before=lose_one_disk):
        pass


@pytest.mark.parametrize(("layout", "source"), [("lvm to zfs", "local-volumes"), ("zfs to lvm", "zfs-datasets")])
def test_the_failover_says_that_old_disks_are_unknown_if_their_listing_times_out(tmp_path, layout, source):
    with after_second_failure(tmp_path, layout) as (site, second, _):
        site.model["pve03"].outputs[source] = (124, "", "")

        assert site.type(f"pvefleet guest.failover {second} --off {second}='plug pulled' --plan") != 0
        assert "whether a newer copy exists is unknown" in " ".join(site.screen_text.split()).lower()
