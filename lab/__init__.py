"""An emulated Proxmox VE cluster in Linux namespaces, with fault injection, for the tests, benchmarks and demo."""
