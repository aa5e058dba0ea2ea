"""The command that lists all disk volumes of a VMID on a storage.

``pvesm list`` is not sufficient. It treats the volumes of a VMID without a configuration as VM images, and omits them
if the storage is only for containers. A restore would then mistake an old volume for one that it has created. It is
only the fallback for a release that changes the library.

This module also runs on the node; use only the standard library.
"""

from __future__ import annotations

_PROGRAM = r"""
my ($storage, $vmid) = @ARGV;
my $volumes = eval {
  require PVE::RPCEnvironment;
  require PVE::Storage;
  PVE::RPCEnvironment->setup_default_cli_env();
  PVE::Storage::vdisk_list(PVE::Storage::config(), $storage, $vmid)->{$storage};
};
if (ref $volumes eq "ARRAY" && !grep { ref $_ ne "HASH" || !$_->{volid} || !$_->{vmid} } @$volumes) {
  CORE::say $_->{volid} for grep { $_->{vmid} == $vmid } @$volumes;
  exit;
}
die $@ if $@ && $@ !~ /^(Can.t locate|Undefined subroutine|Too (few|many) arguments|Not an? \w+ reference)/;
warn "the storage library of Proxmox VE has changed; using pvesm list instead\n";
my $unknown = "cannot list the volumes of guest $vmid on storage $storage";
open(my $settings, "-|", "pvesh", "get", "/storage/$storage", "--output-format", "json") or die "$unknown: $!\n";
join("", <$settings>) =~ /"content":"[^"]*images/
  or die "$unknown: pvesm list is complete only if the storage allows the content type images\n";
open(my $list, "-|", "pvesm", "list", $storage, "--vmid", $vmid) or die "$unknown: $!\n";
my @found = map { /^(\S+:\S+) +\S+ +(?:images|rootdir) / } <$list>;
close($list) or die "$unknown: pvesm list failed\n";
CORE::say for @found;
"""

LIST_VOLUMES = ("perl", "-e", _PROGRAM)
"""Prints one volume ID per line. The storage and the VMID must be appended."""
