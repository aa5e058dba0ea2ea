"""The last sample of each guest in Proxmox VE's statistics, which every node keeps for the whole cluster.

Every 10 s, the pvestatd of a guest's owner broadcasts a sample, dated by its own clock. The sample of a guest without a
process has no CPU and memory usage. Each node's pmxcfs adds it to an RRD file, which stays as it is if the owner fails.
The file does not name the owner, and remains after the guest was deleted.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass

from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, matching_lines, scaled_timeout

_NAME = "last-samples"
_DIRECTORY = "/var/lib/rrdcached/db"
# A stock node has librrds-perl, but no rrdtool. rrdcached holds a file's last samples back for up to an hour; PENDING
# lists them without making it write. The files of Proxmox VE 8 keep 70 minutes in rows of one minute, and treat a pause
# of more than 120 s as a gap. The alarm ends the program before a timeout would add a warning to the plan.
_FUNCTIONS = r"""
alarm shift;
my $daemon = IO::Socket::UNIX->new("/var/run/rrdcached.sock");
sub sample {
  my ($time, $cpu, $maxmem, $mem) = map { $_ // "U" } @_;
  return [$time, $maxmem eq "U" ? "" : "$cpu$mem" eq "UU" ? "stopped" : "running"];
}
sub pending {
  $daemon or return;
  print $daemon "PENDING ", Cwd::abs_path($_[0]), "\n";
  my ($count) = <$daemon> =~ /^(\d+) / or die "rrdcached did not list its pending updates\n";
  return map { sample((split /:/, <$daemon>)[0, 2, 3, 4]) } 1 .. $count;
}
sub rows {
  my ($file, $seconds, $end) = @_;
  my ($time, $step, undef, $rows) = RRDs::fetch($file, "AVERAGE", "-r", 60, "-s", $end - $seconds, "-e", $end);
  return grep { $_->[0] < $end } map { sample($time + $step * $_, @{$rows->[$_]}[1, 2, 3]) } 0 .. $#$rows;
}
"""
_LAST = r"""
sub stored {
  my $info = RRDs::info($_[0]) or return;
  my $last = $info->{last_update};
  return rows($_[0], 3600, $last), sample($last, map { $info->{"ds[$_].last_ds"} } qw(cpu maxmem mem));
}
for my $file (@ARGV) {
  my ($vmid) = $file =~ m{/(\d+)$} or next;
  my @samples = pending($file);
  if (!@samples || $samples[-1][1] eq "stopped") {
    unshift @samples, grep { !@samples || $_->[0] < $samples[0][0] } stored($file);
  }
  my ($at, $state) = @{ pop @samples // next };
  my $since = $at;
  $since = (pop @samples)->[0] while @samples && $samples[-1][1] eq $state && $since - $samples[-1][0] <= 120;
  print "$vmid $at running\n" if $state eq "running";
  print "$vmid $at stopped $since\n" if $state eq "stopped";
}
"""
_BEFORE_BOOT = r"""
open my $stat, "<", "/proc/stat" or die "/proc/stat: $!\n";
my ($boot) = map { /^btime (\d+)/ } <$stat>;
for my $file (@ARGV) {
  my ($vmid) = $file =~ m{/(\d+)$} or next;
  my @samples = grep { $_->[1] && $_->[0] < $boot } pending($file);
  for my $seconds (3600, 6 * 3600, 7 * 86400) {
    @samples = grep { $_->[1] } rows($file, $seconds, $boot) if !@samples;
  }
  print "$vmid @{ $samples[-1] }\n" if @samples;
}
"""
_LINE = re.compile(r"(\d{1,9}) (\d{1,12}) (?:running|stopped (\d{1,12}))")
_STATE_LINE = re.compile(r"(\d{1,9}) (\d{1,12}) (running|stopped)")


@dataclass(frozen=True, slots=True)
class LastSample:
    """A guest's last sample in one file. Times are in seconds since the epoch, by the clock of the guest's owner.

    Attributes:
        stopped_since: since when the samples show a stopped guest without a gap, as far as about an hour back; None
            if the guest was running.
    """

    vmid: int
    at: int
    stopped_since: int | None


def _parse(text: str) -> tuple[LastSample, ...]:
    rows = matching_lines(_NAME, "expected a VMID, a time and a state", _LINE, text.splitlines())
    return tuple(LastSample(int(row[1]), int(row[2]), int(row[3]) if row[3] else None) for row in rows)


def _parse_states(text: str) -> Mapping[int, bool]:
    rows = matching_lines("running-before-boot", "expected a VMID, a time and a state", _STATE_LINE, text.splitlines())
    samples = [(int(row[2]), int(row[1]), row[3] == "running") for row in rows]
    # If a guest has two files, the newer sample wins.
    return {vmid: is_running for _, vmid, is_running in sorted(samples)}


def _source(name: str, program: str) -> Source:
    perl = f"perl -MCwd -MIO::Socket::UNIX -MRRDs -e {shlex.quote(_FUNCTIONS + program)} {scaled_timeout(2)}"
    return Source(name, f'set -- {_DIRECTORY}/pve*-vm*/[1-9]*\n[ -e "$1" ] || exit 0\nexec {perl} "$@"\n', 4)


_STATISTICS = f"the guest statistics in {_DIRECTORY}"
RUNNING_BEFORE_BOOT = section_of(
    _source("running-before-boot", _BEFORE_BOOT), _STATISTICS, _parse_states, notes_only=True
)
"""Whether each guest was running in its last sample before this node's boot, up to a week before it."""
LAST_SAMPLES = section_of(_source(_NAME, _LAST), _STATISTICS, _parse, notes_only=True)
"""After an upgrade from Proxmox VE 8, a guest can have two files, and so two samples."""
