"""System calls and the lock of an agent, for all other folders."""
