"""What this host has and offers: processes, memory and GPUs."""
