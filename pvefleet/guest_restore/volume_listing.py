"""The command that lists all disk volumes of a VMID on a storage.

``pvesm list`` is not sufficient. It treats the volumes of a VMID without a configuration as VM images, and omits them
if the storage is only for containers. A restore would then mistake an old volume for one that it has created.

This module also runs on the node; use only the standard library.
"""

from __future__ import annotations

_PROGRAM = """\
use PVE::RPCEnvironment;
use PVE::Storage;
my ($storage, $vmid) = @ARGV;
PVE::RPCEnvironment->setup_default_cli_env();
my $volumes = PVE::Storage::vdisk_list(PVE::Storage::config(), $storage, $vmid)->{$storage};
CORE::say $_->{volid} for grep { $_->{vmid} == $vmid } @$volumes;
"""

LIST_VOLUMES = ("perl", "-e", _PROGRAM)
"""Prints one volume ID per line. The storage and the VMID must be appended."""
