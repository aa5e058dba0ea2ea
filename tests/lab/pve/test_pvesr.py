"""Test the files, schedules and decisions of the emulated storage replication (pvesr), without a lab."""

from __future__ import annotations

from datetime import UTC
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lab.pve.cfs import CommandError
from lab.pve.guest_config import GuestConfig
from lab.pve.guests import LXC, QEMU
from lab.pve.replication import calendar, config, state, volumes
from lab.pve.replication.config import Job
from lab.pve.storage import Storage, Volume
from lab.pve.zfs_plugin import ZfsPlugin
from pvefleet.features.replication import schedule_parser
from tests.lab.pve.captures import Capture

NOW = 1_795_237_500


def test_captured_replication_cfg_is_unchanged_after_parsing_and_writing() -> None:
    text = Capture.read("pvesr/config-file").out
    assert config.text(config.parse(text)) == text


def test_replication_job_comment_is_percent_encoded_in_the_config_file() -> None:
    job = Job("100-0", {"target": "pve02", "comment": "données: 5%"})
    text = config.text({"100-0": job})
    assert "comment donn%C3%A9es%3A 5%25\n" in text
    assert config.parse(text)["100-0"].options["comment"] == "données: 5%"


@pytest.mark.parametrize("text", ["99-0", "100", "100-", "x", "100-0-0", "0100-0"])
def test_malformed_replication_job_id_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="invalid replication job id"):
        config.job_id(text)


@pytest.mark.parametrize(
    ("text", "minutes"),
    [
        ("*/15", [0, 15, 30, 45]),
        ("hourly", [0]),
        ("5/20", [5, 25, 45]),
        ("8", [8]),
        ("24:00", [24]),
        ("1,2,50..52", [1, 2, 50, 51, 52]),
    ],
)
def test_replication_schedule_fires_at_the_expected_minutes_of_the_hour(text: str, minutes: list[int]) -> None:
    event, at, found = calendar.parse(f"{text} UTC"), NOW - NOW % 3600 - 1, []
    while (following := calendar.next_event(event, at)) is not None and following < NOW - NOW % 3600 + 3600:
        found.append(following % 3600 // 60)
        at = following
    assert found == minutes


@pytest.mark.parametrize("text", ["*/60", "60", "@hourly", "5..2", "8:", "mond", "mon-fri 8:00", "*/15 * * * *", ""])
def test_malformed_calendar_event_raises_a_parse_error(text: str) -> None:
    with pytest.raises(ValueError, match="unable to parse calendar event"):
        calendar.parse(text)


def test_calendar_event_on_february_30_has_no_next_occurrence() -> None:
    assert calendar.next_event(calendar.parse("*-02-30 UTC"), NOW) is None


_MINUTES = st.one_of(
    st.sampled_from(["*", "*/5", "*/15", "*/30", "0", "59", "10..20", "10..20/3", "5/20", "1,2,3"]),
    st.integers(0, 59).map(str),
)
_HOURS = st.one_of(st.sampled_from(["*", "*/6", "8..17", "22", "0,12"]), st.integers(0, 23).map(str))
_DAYS = st.sampled_from(["", "mon ", "mon..fri ", "sat,sun ", "fri..mon "])
_DATES = st.sampled_from(["", "*-1 ", "*-*-15 ", "2027-*-* ", "*-2-29 ", "12..12-24..26 "])


@given(_DAYS, _DATES, _HOURS, _MINUTES, st.integers(1_700_000_000, 1_900_000_000))
def test_lab_and_pvefleet_calendar_parsers_agree_on_the_next_occurrence(
    days: str, dates: str, hours: str, minutes: str, last: int
) -> None:
    """The two parsers were written independently, so any disagreement is a bug in one of them."""
    text = f"{days}{dates}{hours}:{minutes} UTC"
    assert calendar.next_event(calendar.parse(text), last) == schedule_parser.parse(text).next_after(last, UTC)


@pytest.mark.parametrize(("failures", "minutes"), [(1, 5), (2, 10), (3, 15), (4, 30), (9, 30)])
def test_failed_replication_job_is_retried_with_a_backoff_of_up_to_30_minutes(failures: int, minutes: int) -> None:
    job = Job("100-0", {"target": "pve02", "schedule": "*/15"})
    fields = {"fail_count": failures, "last_try": NOW}
    assert state.next_sync(job, fields, {"pve01", "pve02"}) == NOW + minutes * 60


def test_failed_replication_job_is_not_retried_while_its_target_is_offline() -> None:
    job = Job("100-0", {"target": "pve02"})
    assert state.next_sync(job, {"fail_count": 1, "last_try": NOW}, {"pve01"}) == 0
    assert state.next_sync(job, {"fail_count": 0, "last_try": 0}, {"pve01"}) > 0


def test_replication_job_marked_for_removal_is_always_due() -> None:
    job = Job("100-0", {"target": "pve02", "remove_job": "full", "disable": "1"})
    assert state.next_sync(job, {"fail_count": 4, "last_try": NOW}, set()) == 1


def test_replication_state_file_is_written_as_one_line_of_compact_json(tmp_path: Path) -> None:
    file = tmp_path / "lib/state.json"
    state.write({"100": {"local/pve02": {"last_sync": NOW}}}, file)
    assert file.read_text() == f'{{"100":{{"local/pve02":{{"last_sync":{NOW}}}}}}}'
    assert state.read(file)["100"]["local/pve02"]["last_sync"] == NOW


class TestBases:
    """The choice of the base snapshot for an incremental replication stream."""

    def choose_bases(
        self, on_source: list[str], on_target: list[str] | None, *, last: int = 5, parent: str = ""
    ) -> dict[str, str]:
        local = {"zfs:vm-1-disk-0": {name: {"id": name, "timestamp": 1} for name in on_source}}
        remote = (
            {} if on_target is None else {"zfs:vm-1-disk-0": {name: {"id": name, "timestamp": 1} for name in on_target}}
        )
        options = {"parent": parent} if parent else {}
        return volumes.bases(local, remote, "100-0", last, GuestConfig(options, {"s1": {}, "s2": {}}))

    def test_replication_base_prefers_the_snapshot_of_the_last_sync(self) -> None:
        own = "__replicate_100-0_5__"
        assert self.choose_bases(["s1", own, "s2"], ["s1", own, "s2"], parent="s2") == {"zfs:vm-1-disk-0": own}

    def test_replication_base_falls_back_to_the_parent_then_the_newest_common_snapshot(self) -> None:
        other = "__replicate_100-1_9__"
        assert self.choose_bases(["s1", "s2", other], ["s1", "s2", other], parent="s1") == {"zfs:vm-1-disk-0": "s1"}
        assert self.choose_bases(["s1", other], ["s1", other]) == {"zfs:vm-1-disk-0": other}

    def test_replication_uses_no_base_for_a_volume_missing_on_the_target(self) -> None:
        assert self.choose_bases(["s1"], None) == {}

    def test_replication_fails_without_a_usable_common_base_snapshot(self) -> None:
        with pytest.raises(CommandError, match=r"No common base snapshot on volume\(s\) zfs:vm-1-disk-0\nPlease"):
            self.choose_bases(["s1"], ["foreign"])
        with pytest.raises(CommandError, match="No common base"):
            self.choose_bases(["autosnap_daily"], ["autosnap_daily"])


def test_stale_replication_snapshots_are_deleted_only_if_the_last_synced_one_exists(tmp_path: Path) -> None:
    zfs = ZfsPlugin(tmp_path)
    volume = Volume(Storage("zfs", "zfspool", {"pool": "rpool/data"}), "vm-100-disk-0")
    zfs.create_zvol(volume.dataset, 1 << 20, sparse=True)
    for name in ("__replicate_100-0_5__", "__replicate_100-0_7__", "__replicate_100-1_6__"):
        zfs.take_snapshot(volume.dataset, name, subvol=False)
    messages: list[str] = []
    volumes.prepare([volume], "100-0", 3, zfs, messages.append)
    assert messages == []
    left = volumes.prepare([volume], "100-0", 5, zfs, messages.append)
    assert list(left[volume.id]) == ["__replicate_100-0_5__", "__replicate_100-1_6__"]
    assert messages == [f"delete stale replication snapshot '__replicate_100-0_7__' on {volume.id}"]
    assert list(volumes.prepare([volume], "100-0", 1, zfs, messages.append)[volume.id]) == ["__replicate_100-1_6__"]


@pytest.mark.parametrize(
    ("kind", "options", "expected_error"),
    [
        (QEMU, {"scsi0": "local:100/vm-100-disk-0.qcow2"}, "missing replicate feature on volume 'local:100/vm-100"),
        (LXC, {"rootfs": "zfs:subvol-100-disk-0", "mp0": "/srv,mp=/srv"}, "unable to replicate mountpoint type 'bind'"),
        (QEMU, {"unused0": "local:100/vm-100-disk-1.raw"}, "missing replicate feature"),
    ],
)
def test_replication_job_fails_if_any_volume_cannot_be_replicated(
    tmp_path: Path, kind: volumes.Kind, options: dict[str, str], expected_error: str
) -> None:
    (tmp_path / "storage.cfg").write_text("dir: local\n\tpath /x\n\nzfspool: zfs\n\tpool rpool/data\n")
    with pytest.raises(CommandError, match=expected_error.replace("(", r"\(")):
        volumes.replicatable(kind, 100, GuestConfig(options), tmp_path / "storage.cfg")


def test_replication_skips_excluded_volumes_cdroms_and_disks_of_other_guests(tmp_path: Path) -> None:
    (tmp_path / "storage.cfg").write_text("dir: local\n\tpath /x\n\nzfspool: zfs\n\tpool rpool/data\n")
    options = {
        "scsi0": "zfs:vm-100-disk-0,size=1G",
        "scsi1": "local:100/vm-100-disk-1.raw,replicate=0",
        "scsi2": "zfs:vm-200-disk-0",
        "ide2": "zfs:vm-100-cloudinit,media=cdrom",
    }
    found = volumes.replicatable(QEMU, 100, GuestConfig(options), tmp_path / "storage.cfg")
    assert [volume.id for volume in found] == ["zfs:vm-100-disk-0"]
