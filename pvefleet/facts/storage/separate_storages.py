"""The state of each storage, read separately, so that a storage that hangs does not hide the others.

``pvesm status`` activates all storages one after another, even with ``--storage``. It takes 10 s for each NFS storage
that does not answer, and 60 s for a CephFS mount.
"""

from __future__ import annotations

import shlex

from pvefleet.facts.section import Section
from pvefleet.facts.sources import Source, scaled_timeout
from pvefleet.facts.storage.plugin_sharing import PRINT_SHARING

UNRESPONSIVE = "unresponsive"
"""The status of a storage whose check did not finish."""

_STORAGE_SECONDS = 20
# One process loads the library, and forks a worker for each storage. The output has the format of pvesm status, which
# runs instead if the library's interface ever changes. LVM on iSCSI needs its base storage in the configuration.
_CHECK = rf"""
my $ids = eval {{
  require PVE::Storage;
  PVE::Cluster::cfs_update();
  PVE::Storage->can("storage_info") && PVE::Storage::config()->{{ids}};
}} or exec("pvesm", "status") or exit 127;
pipe(my $reader, my $writer) or die "pipe failed: $!\n";
my (%workers, %rows);
for my $id (keys %$ids) {{
  next if $workers{{$id}} = fork() // die "fork failed: $!\n";
  my %needed = map {{ $_ => $ids->{{$_}} }} grep {{ $ids->{{$_}} }} $id, ($ids->{{$id}}{{base}} // "") =~ /^([^:]+):/;
  my $info = eval {{ PVE::Storage::storage_info({{ ids => \%needed }})->{{$id}} }};
  my $status = !$info ? "" : !$info->{{enabled}} ? "disabled" : $info->{{active}} ? "active" : "inactive";
  my @row = $status ? ($status, map {{ int($_ / 1024) }} @$info{{qw(total used avail)}}) : ();
  syswrite($writer, "$id @row\n");
  exit;
}}
eval {{
  local $SIG{{ALRM}} = sub {{ die "timeout\n" }};
  alarm $ARGV[0];
  while (keys %rows < keys %workers) {{ <$reader> =~ /^(\S+) ?(.*)/ and $rows{{$1}} = $2 }}
  alarm 0;
}};
kill("KILL", map {{ $workers{{$_}} }} grep {{ !exists $rows{{$_}} }} keys %workers);
exec("pvesm", "status") or exit 127 if grep {{ $_ eq "" }} values %rows;
print "Name Type Status Total Used Available %\n";
print "$_ $ids->{{$_}}{{type}} ", $rows{{$_}} // "{UNRESPONSIVE} 0 0 0", " -\n" for sort keys %$ids;
"""
_SHELL = f"{PRINT_SHARING}exec perl -e {shlex.quote(_CHECK)} {scaled_timeout(_STORAGE_SECONDS)}"
STATUS_COMMAND = shlex.join(("timeout", "-s", "KILL", "25", "perl", "-e", _CHECK, str(_STORAGE_SECONDS)))
"""The same check for use outside a poll."""

SEPARATE_STORAGES = Section(
    "storages-separately", (Source("room-storages", _SHELL, 30, needs_pmxcfs=True),), is_variant=True
)
"""Request this with ROOM or STORAGES, whose ``pvesm status`` it replaces, to work beside dead storages."""
