"""Operations on the cluster, used by all interfaces and daemons.

Most functions take a `Control` (`control.py`). There is one folder for each subject; the modules
beside them serve several subjects.
"""
