"""Stand-ins for the Perl functions of Proxmox VE that list the disk volumes of a VMID."""

from __future__ import annotations

_ENVIRONMENT = """\
package PVE::RPCEnvironment;
sub setup_default_cli_env { }
1;
"""
_STORAGE = """\
package PVE::Storage;
sub config { return {} }
sub vdisk_list {
    my (undef, $storage, $vmid) = @_;
    open(my $pipe, "-|", "pvesm", "x-lab-volumes", $storage, $vmid) or die "cannot run pvesm: $!";
    chomp(my @volumes = <$pipe>);
    close($pipe) or exit 255;
    return { $storage => [map { +{ volid => $_, vmid => $vmid } } @volumes] };
}
1;
"""

PERL_MODULES = {"usr/share/perl5/PVE/RPCEnvironment.pm": _ENVIRONMENT, "usr/share/perl5/PVE/Storage.pm": _STORAGE}
"""The text of each module, by its path on a node."""
