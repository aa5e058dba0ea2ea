"""The ``cluster`` tasks for certificates and ACME."""

from pvefleet.cli.scope import Targets
from pvefleet.cli.task import fleet


@fleet(reads=True, local=True)
def certs(c):
    """Show the certificates of each node.

    Shows the issuer, names, days until expiry, the certificate that pveproxy
    serves, and the fingerprint for a join. Reads the files with openssl and also
    queries pveproxy: the two differ after a renewal without a reload. Warns 30
    days before expiry; critical from 7 days.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 unreachable, 13 unparsable.

      pvefleet cluster.certs
    """
    from pvefleet.features.certificates.checks import certificates_report
    from pvefleet.features.certificates.sources.certificates import CERTIFICATES

    return certificates_report(c.fleet.facts(CERTIFICATES))


@fleet(
    procedure="certificates.renew_certificates:RenewCertificates",
    needs="named nodes",
    name="renew-certs",
    positional=("node",),
    help={"authority": "Create a new cluster CA first; Proxmox VE never renews it. Requires all nodes."},
)
def renew_certs(c, authority=False):
    """Renew the nodes' certificates.

    Renews all nodes or the named nodes, one at a time, and verifies that pveproxy
    serves the new certificate. Proxmox VE renews them automatically two weeks
    before they expire. Custom and ACME certificates (cluster.cert-set,
    cluster.acme-order) are not changed.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.renew-certs pve02
      pvefleet cluster.renew-certs --authority --plan
    """
    from pvefleet.features.certificates.command import renew_certificates

    return renew_certificates(c.fleet, authority=authority)


@fleet(
    procedure="certificates.custom_certificate:SetCertificate",
    name="cert-set",
    targets=Targets.ONE,
    help={"cert": "The PEM file with the certificate chain.", "key": "The PEM file with the private key."},
)
def cert_set(c, cert, key):
    """Install a custom certificate on a node.

    pveproxy then serves it instead of the certificate from the cluster CA. The
    key must match the certificate; it is sent through a pipe and stored only in
    /etc/pve.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.cert-set pve01 --cert pve01.pem --key pve01.key
    """
    from pvefleet.features.certificates.command import set_certificate

    return set_certificate(c.fleet, cert, key)


@fleet(procedure="certificates.custom_certificate:DeleteCertificate", name="cert-delete", targets=Targets.ONE)
def cert_delete(c):
    """Remove a node's custom certificate.

    pveproxy serves the certificate from the cluster CA again. To restore the
    custom certificate, use pvefleet run.undo.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.cert-delete pve01
    """
    from pvefleet.features.certificates.custom_certificate import DeleteCertificate

    (target,) = c.fleet.targets
    return DeleteCertificate(target.name)


@fleet(reads=True, local=True, name="acme-status")
def acme_status(c):
    """Show ACME accounts, plugins and orders.

    Shows the domains of each node and the result of its last order.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 unreachable, 13 unparsable.

      pvefleet cluster.acme-status
    """
    from pvefleet.features.certificates.acme_checks import acme_report
    from pvefleet.features.certificates.sources.acme import ACME
    from pvefleet.features.certificates.sources.certificates import CERTIFICATES

    return acme_report(c.fleet.facts(ACME, CERTIFICATES))


@fleet(
    procedure="certificates.acme:RegisterAcmeAccount",
    name="acme-register",
    positional=("contact",),
    help={
        "contact": "Your email address.",
        "directory": "staging (for tests), production, or the directory URL of another CA.",
        "account": "The account name; default: 'staging' for the staging directory, otherwise 'default'.",
        "eab": "A file with the External Account Binding key ID and key, one per line. Only for CAs that require it.",
    },
)
def acme_register(_c, contact, directory="staging", account="", eab=""):
    """Register an ACME account for the cluster.

    This accepts the CA's terms of service. Start with the Let's Encrypt staging
    directory: its certificates are not trusted, but failures do not count against
    the production rate limits.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.acme-register admin@example.com
      pvefleet cluster.acme-register admin@example.com --directory production
    """
    from pvefleet.features.certificates.command import register_acme_account

    return register_acme_account(contact, directory=directory, account=account, eab=eab)


@fleet(
    procedure="certificates.acme:AddAcmePlugin",
    name="acme-plugin",
    positional=("plugin",),
    help={
        "plugin": "The plugin ID.",
        "api": "The DNS provider, as Proxmox VE names it: cf, ovh, gandi_livedns, nsupdate.",
        "data": "A file with the provider's settings, one KEY=VALUE per line. Never shown or logged.",
        "delay": "Seconds to wait for a new DNS record to propagate.",
    },
)
def acme_plugin(_c, plugin, api, data, delay="30"):
    """Add an ACME DNS challenge plugin.

    Required for wildcards, and for domains that do not reach port 80 of the node.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.acme-plugin cloudflare --api cf --data cf.env
    """
    from pvefleet.features.certificates.command import add_acme_plugin as build_procedure

    return build_procedure(plugin, api=api, data=data, delay=delay)


@fleet(
    procedure="certificates.acme:OrderCertificate",
    needs="quorum",
    name="acme-order",
    targets=Targets.ONE,
    iterable=("domain",),
    help={
        "domain": "NAME (HTTP challenge on port 80) or NAME=PLUGIN (DNS). Repeatable; default: the node's domains.",
        "account": "The ACME account; default: the account configured on the node.",
    },
)
def acme_order(c, domain, account=""):
    """Order an ACME certificate for a node.

    Succeeds when pveproxy serves the certificate; Proxmox VE then renews it
    automatically. A production order that was never tested against the staging
    directory requires --accept.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.acme-order pve01 --account staging --domain pve.example.com
      pvefleet cluster.acme-order pve01 --account default
    """
    from pvefleet.features.certificates.command import order_certificate

    return order_certificate(c.fleet, domain, account)
