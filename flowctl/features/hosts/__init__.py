"""Installs, upgrades and removes flowctl and its servers on other hosts, over SSH."""
