"""The guest configuration inside a backup, as ``pvesm extractconfig`` prints it, and the disks that the backup holds.

The description and the cloud-init password never leave the node.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from parsers import guest_conf
from parsers.errors import ParseError
from parsers.guest_conf import GuestConf
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.facts.observation import Problem, ProblemKind, Seen
from pvefleet.facts.sources import Answers, Source, observe, scaled_timeout
from pvefleet.model.replicas.volumes import bytes_of


class DiskContent(StrEnum):
    """What a restore makes of a disk."""

    INCLUDED = "included"
    """A new volume with the data of the backup."""
    CLOUD_INIT = "cloud-init"
    """A new volume with the fixed name ``vm-VMID-cloudinit``. The restore fails if that volume exists."""
    DROPPED = "dropped"
    """A VM disk with ``backup=0``. Its line becomes a comment."""
    EMPTY = "empty"
    """A mount point without ``backup=1``. It gets a new, empty volume of its full size."""
    REFERENCED = "referenced"
    """A bind mount, a device, or an EFI disk without OVMF. Its line is kept, so it still refers to the original."""


@dataclass(frozen=True, slots=True)
class ArchiveDisk:
    """One disk or mount point in a backup's configuration.

    Attributes:
        key: the option, such as ``scsi0`` or ``rootfs``.
        volume: the original's volume ID, or its path on the host.
        size: in bytes; None if the configuration has none, and 0 for a mount point without a limit.
        target: the storage that receives the disk of another cluster's guest; otherwise empty.
    """

    key: str
    volume: str
    size: int | None
    content: DiskContent
    target: str = ""

    @property
    def storage(self) -> str:
        """The original's storage; empty for a path on the host."""
        return "" if self.volume.startswith("/") else self.volume.partition(":")[0]

    @property
    def is_allocated(self) -> bool:
        """Whether a restore creates a volume for the disk."""
        return self.content in (DiskContent.INCLUDED, DiskContent.CLOUD_INIT, DiskContent.EMPTY)


@dataclass(frozen=True, slots=True)
class ArchiveConfig:
    """A guest's configuration at the time of a backup. *type* is ``qemu`` or ``lxc``."""

    type: str
    conf: GuestConf
    disks: tuple[ArchiveDisk, ...]

    @property
    def name(self) -> str:
        """The guest's name; empty if it had none."""
        return self.conf.get("name" if self.type == "qemu" else "hostname") or ""

    @property
    def included(self) -> tuple[ArchiveDisk, ...]:
        """The disks whose data is in the backup."""
        return tuple(disk for disk in self.disks if disk.content is DiskContent.INCLUDED)

    @property
    def lacking(self) -> tuple[ArchiveDisk, ...]:
        """The disks whose data is not in the backup. A cloud-init volume has no data."""
        return tuple(disk for disk in self.disks if disk.content not in (DiskContent.INCLUDED, DiskContent.CLOUD_INIT))

    @property
    def allocated_bytes(self) -> int:
        """The total size of the volumes that a restore creates. Thin storage needs less."""
        return sum(disk.size or 0 for disk in self.disks if disk.is_allocated)


_NAME = "archive-configs"
_COMMAND = "pvesm extractconfig"
_ARCHIVE_SECONDS = 20
_WORKERS = 4
# Starting pvesm takes about a second, so one process loads its library and forks a few workers for each storage. A
# storage that hangs blocks only its own workers. If the library's interface ever changes, the workers call pvesm.
_EXTRACT = r"""
my ($workers, $seconds, @volids) = @ARGV;
my $config = eval {
  require PVE::Storage;
  PVE::Cluster::cfs_update();
  PVE::Storage->can("extract_vzdump_config") && PVE::Storage::config();
};
sub extract {
  my $found = $config && eval { scalar PVE::Storage::extract_vzdump_config($config, $_[0]) };
  return $found if $found && !ref $found;
  die $@ if $config && $@ && $@ !~ /^(Can.t locate|Undefined subroutine|Too (few|many) arguments|Not an? \w+ ref)/;
  open(my $pipe, "-|", "sh", "-c", q{exec pvesm extractconfig "$0" 2>&1}, $_[0]) or die "$!\n";
  my $text = join("", <$pipe>);
  close($pipe) or die $text || "pvesm failed\n";
  return $text;
}
my (%queues, %count);
for my $volid (@volids) {
  my ($storage) = split(/:/, $volid);
  push @{$queues{$storage . ":" . $count{$storage}++ % $workers}}, $volid;
}
for my $queue (values %queues) {
  next if fork() // die "fork failed: $!\n";
  for my $volid (@$queue) {
    my $expired;
    local $SIG{ALRM} = sub { $expired = 1; die "timeout\n" };
    alarm $seconds;
    my $text = eval { extract($volid) };
    alarm 0;
    last if $expired;
    my @lines = defined $text ? grep { /^[a-z]|^#qmdump#|^\[/ } split(/\n/, $text) : $@ =~ /(.+)/;
    syswrite(STDOUT, join("\n", (defined $text ? "\@config " : "\@error ") . $volid, @lines, ""));
  }
  exit;
}
1 while wait() > 0;
"""
_HEADER = re.compile(r"^@(config|error) (.+)\n", re.MULTILINE)
_MAPPED = re.compile(r"^#qmdump#map:([^:\s]+):", re.MULTILINE)
_VM_DISK = re.compile(r"(?:ide|sata|scsi|virtio|efidisk|tpmstate)\d+")
_MOUNT_POINT = re.compile(r"rootfs|mp\d+")
_CLOUD_INIT = re.compile(r"[:/](?:vm-\d+-)?cloudinit(?:\.\w+)?$")
_CLOUD_INIT_BYTES = 4 << 20
_ON = frozenset({"1", "on", "yes", "true"})


def archive_configs_source(volids: Sequence[str]) -> Source:
    """Return the source that reads the configurations in the backups *volids*."""
    seconds = _ARCHIVE_SECONDS + 10 + len(volids) // 2
    command = shlex.join(("perl", "-e", _EXTRACT, "--", str(_WORKERS)))
    program = python_program("pvefleet.core.node_runtime.allow_list.guest_program", "print_backup_configs()")
    # After a timeout, the configurations that were read until then are still valid.
    shell = f"""\
text=$(timeout -k 1 {scaled_timeout(seconds)} {command} {scaled_timeout(_ARCHIVE_SECONDS)} {shlex.join(volids)})
status=$?
[ -z "$text" ] || printf '%s\\n' "$text" | python3 -I -S -c {shlex.quote(program)} || exit
case $status in 124 | 137) ;; *) exit $status ;; esac
"""
    return Source(_NAME, shell, seconds + 5, needs_pmxcfs=True)


def parse_archive_configs(answers: Answers, types: Mapping[str, str]) -> dict[str, Seen[ArchiveConfig]]:
    """Return the configuration in each backup of *types*, which maps a volume ID to ``qemu`` or ``lxc``.

    The problem FAILED means that the node could not extract the configuration, as from a damaged archive.
    """
    output = answers.read(_NAME, _COMMAND, _HEADER.split)
    if output.problem:
        kind = ProblemKind.NOT_READ if output.kind is ProblemKind.FAILED else output.problem.kind
        return dict.fromkeys(types, Seen(_COMMAND, problem=Problem(kind, output.problem.message)))
    parts = output.or_else([])
    blocks = {volid: (word, text) for word, volid, text in zip(parts[1::3], parts[2::3], parts[3::3], strict=True)}
    return {volid: _observation(guest_type, *blocks.get(volid, ("", ""))) for volid, guest_type in types.items()}


def _observation(guest_type: str, word: str, text: str) -> Seen[ArchiveConfig]:
    if not word:
        return Seen(_COMMAND, problem=Problem(ProblemKind.TIMED_OUT, f"{_COMMAND} timed out"))
    if word == "error":
        return Seen(_COMMAND, problem=Problem(ProblemKind.FAILED, text.strip().removeprefix("ERROR: ")))
    return observe(_COMMAND, lambda: parse_archive_config(guest_type, text))


def parse_archive_config(guest_type: str, text: str) -> ArchiveConfig:
    """Parse the output of ``pvesm extractconfig``.

    Raises:
        ParseError: the text is not a guest configuration.
    """
    conf = guest_conf.read("".join(line for line in text.splitlines(True) if not line.startswith("#qmdump#")))
    if not conf.options:
        raise ParseError(_NAME, "the configuration in the backup is empty")
    disks = _vm_disks(conf, frozenset(_MAPPED.findall(text))) if guest_type == "qemu" else _mount_points(conf)
    return ArchiveConfig(guest_type, conf, tuple(disks))


def excluded_disks(guest_type: str, conf: GuestConf) -> tuple[str, ...]:
    """Return the options of a guest's disks and mount points that are missing or empty after a restore."""
    disks = _vm_disks(conf, frozenset()) if guest_type == "qemu" else _mount_points(conf)
    return tuple(disk.key for disk in disks if disk.content in (DiskContent.DROPPED, DiskContent.EMPTY))


def _vm_disks(conf: GuestConf, mapped: frozenset[str]) -> Iterator[ArchiveDisk]:
    for key, volume, properties in _volumes(conf, _VM_DISK, "file"):
        if _CLOUD_INIT.search(volume):
            yield ArchiveDisk(key, volume, _CLOUD_INIT_BYTES, DiskContent.CLOUD_INIT)
        elif properties.get("media") != "cdrom" and volume != "none":
            if properties.get("backup", "1").lower() not in _ON:
                content = DiskContent.DROPPED
            else:
                content = DiskContent.INCLUDED if key in mapped else DiskContent.REFERENCED
            yield ArchiveDisk(key, volume, bytes_of(properties.get("size", "")), content)


def _mount_points(conf: GuestConf) -> Iterator[ArchiveDisk]:
    for key, volume, properties in sorted(_volumes(conf, _MOUNT_POINT, "volume"), key=lambda row: row[0] != "rootfs"):
        if key != "rootfs" and volume.startswith("/"):
            content = DiskContent.REFERENCED
        else:
            is_included = key == "rootfs" or properties.get("backup", "").lower() in _ON
            content = DiskContent.INCLUDED if is_included else DiskContent.EMPTY
        yield ArchiveDisk(key, volume, bytes_of(properties.get("size", "")), content)


def _volumes(conf: GuestConf, keys: re.Pattern[str], default_key: str) -> Iterator[tuple[str, str, dict[str, str]]]:
    for key, value in conf.options:
        if keys.fullmatch(key):
            parts = (part if "=" in part else f"{default_key}={part}" for part in value.split(",") if part)
            properties = dict(part.split("=", 1) for part in parts)
            yield key, properties.get(default_key, ""), properties
