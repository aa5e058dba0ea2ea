"""The guests: who owns each of them, whether it runs, and what tells it from another guest with its VMID."""
