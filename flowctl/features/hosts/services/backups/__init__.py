"""The automatic backups of installed hosts, and the recovery of a cluster from one."""
