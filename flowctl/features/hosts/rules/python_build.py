"""The build of Python that a host without a suitable one gets: pinned packages of conda-forge.

The first package of each list is the installer. To renew the others, take file names and digests
from `micromamba create --dry-run --json --platform linux-64 -n new -c conda-forge python=3.15`,
without pip and ca-certificates: each release has its own pip, and the host has the certificates.
"""

from hashlib import sha256

CHANNEL = "https://conda.anaconda.org/conda-forge"
VERSION = "3.15.1"
PREFIX = "python-"
"""The beginning of the name of its folder, which is beside those of the releases."""

type Packages = dict[str, str]
"""The SHA-256 of each file, by its path in the channel."""

PACKAGES: dict[str, Packages] = {
    "x86_64": {
        "linux-64/micromamba-2.9.0-0.tar.bz2":
            "8761c382127e6363bd9e0a2451aa3ef90d071a79133f736e2f759a3bf13040dd",
        "linux-64/_openmp_mutex-4.5-20_gnu.conda":
            "1dd3fffd892081df9726d7eb7e0dea6198962ba775bd88842135a4ddb4deb3c9",
        "linux-64/bzip2-1.0.8-hda65f42_10.conda":
            "1a0d382c515ebf55f8ee1f38c8b81bc95af5c2acc42ad53b66bc5df932032f96",
        "linux-64/ld_impl_linux-64-2.46.1-default_hbd61a6d_103.conda":
            "901649b1edbe841fd4ee7e2d491a05184ed540eb01cdae506872f344babc1d28",
        "linux-64/libedit-3.1.20260512-pl5321h373387f_0.conda":
            "45301f14f4eb66da57cfaf2d265f3eeee73f8b07e99614ee3afc5b26eea91126",
        "linux-64/libexpat-2.8.5-hd2095e1_0.conda":
            "6de73033a7c5f712c9c5a54124e4581e025691029835e5bceaf10a333a7e7bc0",
        "linux-64/libffi-3.7.0-h81df57d_1.conda":
            "c8c7583ef063bc3c430f1d48298e5ad24f796a35c22ed5b14183325825a61106",
        "linux-64/libgcc-16.2.0-ha9f2e26_7.conda":
            "e031634c3a928f9594eba868bc46ef5230d6571a364a0c63215b06c4563bfcea",
        "linux-64/libgomp-16.2.0-he0feb66_7.conda":
            "92a0bb350c7be6a4eedcb4e111c60aefd176018e6b1c009a6e025dbe9bbcd758",
        "linux-64/liblzma-5.8.3-hb03c661_1.conda":
            "9787df8c22a59c9a70d3e5a10db9ad663485e75e9ccc3f09bd092cb7b95e0dab",
        "linux-64/libmpdec-4.0.0-hb03c661_2.conda":
            "46820b4a835e175940ae20bec00fdddaff804cda27a1408ab1b95e77a2196437",
        "linux-64/libsqlite-3.54.1-h0737f62_100.conda":
            "107ba2f9134b45a6fdaf8d2485f432e3a643fdfaf711a325d0c9139b580b3523",
        "linux-64/libuuid-2.42.4-hcfc3c73_0.conda":
            "f34b8d1de9a2bf62476d8608057d9b8a918d97444236dc53a47128f2fae79041",
        "linux-64/libzlib-1.3.2-h25fd6f3_3.conda":
            "eb8a0db0aa570124f7d2a93d7c7f596e3390df5e047818d873baad32985fc736",
        "linux-64/ncurses-6.6-hdb14827_1.conda":
            "5d46557214ed184381dafe835b7c94a474a1c3b307a08a250b1ea4779b44ffb3",
        "linux-64/openssl-3.6.5-h781a0a9_0.conda":
            "9c1533f1cf784f0e250919c0c9762d0b0e6bc727a79290ffb7cea1ceca1d038c",
        "linux-64/python-3.15.1-h6e52b48_100_cp315.conda":
            "4e6119d277912509cfb7d68788533ca6d53e30322ff0fdcf4d8bafd60b0d6f2d",
        "linux-64/tk-8.6.13-noxft_h1df4ec4_4.conda":
            "a1a241d172c1ccab067ba245206dd048bc3c2d1b84504b53c9468e99adfc16a1",
        "linux-64/zstd-1.5.7-hb78ec9c_7.conda":
            "47d682b9f6d6ec9eb1a6e6c3e75ea6273e899e78fb7fc59f81d39745009fbc60",
        "noarch/python_abi-3.15-9_cp315.conda":
            "976c4a6db967a62385aa633daaab19a929f986b979a7ad836b8b70e15ca7aefd",
        "noarch/tzdata-2026c-h151e31d_0.conda":
            "b928c30ddcb0e3f544c6eade8352737e6e610e263276b90232db6a578ef899d8",
    },
    "aarch64": {
        "linux-aarch64/micromamba-2.9.0-0.tar.bz2":
            "e705ffeed90ce0659eb546e4b1e1028c9eaf0bc9cc854867b19ac5ce0ba5852f",
        "linux-aarch64/_openmp_mutex-4.5-20_gnu.conda":
            "a2527b1d81792a0ccd2c05850960df119c2b6d8f5fdec97f2db7d25dc23b1068",
        "linux-aarch64/bzip2-1.0.8-h4777abc_10.conda":
            "24eacc8a20fd7c4616566178562bef7f9344eb4a8700cfc3180fa75a6ff9d39f",
        "linux-aarch64/icu-78.3-py311h3512406_2.conda":
            "54d921defd947adb58a90e10203d3bfe6c1f209f5f1a1ad2c6a9f7617f2fb59e",
        "linux-aarch64/ld_impl_linux-aarch64-2.46.1-default_h1979696_103.conda":
            "516808982ad26ebdc4a9d8f71ee86ea55d0bc95382b7bca80620e0ac220971f3",
        "linux-aarch64/libedit-3.1.20260512-pl5321hc48eb74_0.conda":
            "58fd637d0219016bb69edf2973b089975de283e8a38149d69ef586b8fc4ad90b",
        "linux-aarch64/libexpat-2.8.5-h4154aff_0.conda":
            "d155b9ee74abac0865095a66ebb008be967937a6deea6e7666ba01ead4a155fc",
        "linux-aarch64/libffi-3.7.0-hdaad0be_1.conda":
            "b1879d78b622c5f4817fd6d77fe7ae3ab7b501542e3c2f4ac77198c54c62c189",
        "linux-aarch64/libgcc-16.2.0-h205dda4_7.conda":
            "eae7a3449d5a3b5351c5427137c076cc3fc826645c7bfc42dc10772b783826f1",
        "linux-aarch64/libgomp-16.2.0-h8acb6b2_7.conda":
            "4406fd67c5beeb99b9372f9bf07aa3e40ca141e337eceebac3ff64aa72799494",
        "linux-aarch64/liblzma-5.8.3-he30d5cf_1.conda":
            "f760669fd1cea27f689f411c0d5488e26ce50e382c9b63e4ad348f959850124a",
        "linux-aarch64/libmpdec-4.0.0-he30d5cf_2.conda":
            "5d6621a2229777824386164b40c67ff804fe98dd4165354cf73ee73e282a2adf",
        "linux-aarch64/libsqlite-3.54.1-h399dd60_0.conda":
            "6ac4bef81dc57000d16f6e230f4157e2d054189800346b59f3613c07b249dceb",
        "linux-aarch64/libstdcxx-16.2.0-hef695bb_7.conda":
            "b241a3acfa9cdb1359112864a1241225533c92642de3000d52ae65ef5d3a9786",
        "linux-aarch64/libuuid-2.42.4-hd6fdeab_0.conda":
            "4d94770cc7c47eb4a0d7b92f16d7a450506d1a82406d63c987d6208ab2fb8a16",
        "linux-aarch64/libzlib-1.3.2-hdc9db2a_3.conda":
            "76efa6cc9d7e6f5ee3bbca0939f64054af2bdfb3c3632531f8e633cf6c2ea41e",
        "linux-aarch64/ncurses-6.6-h2b6f883_1.conda":
            "d69a04914139627f0a6bfd19412d6c7f1e37edc896af84a6011e07e8bc1e69fa",
        "linux-aarch64/openssl-3.6.5-he6ad1d5_0.conda":
            "238136f1df197ecd89bafd728a34d0642176f3170423d13d8276746d675a9485",
        "linux-aarch64/python-3.15.1-h0c7c799_100_cp315.conda":
            "06d875253aa1e46a5ba23c62ff4426ac2b45f7c1bdcc9637528f398241a59fe3",
        "linux-aarch64/tk-8.6.13-noxft_hf03c496_4.conda":
            "a1aa0d0f0b3d539644ff992e6dd0facf950c79df58fc37590ce5be84ff5e3f22",
        "linux-aarch64/zstd-1.5.7-h9d15635_7.conda":
            "427fd14bcb3b8659796fecc682716617409350fb5a98e5b7b47558a10d1a2fc7",
        "noarch/python_abi-3.15-9_cp315.conda":
            "976c4a6db967a62385aa633daaab19a929f986b979a7ad836b8b70e15ca7aefd",
        "noarch/tzdata-2026c-h151e31d_0.conda":
            "b928c30ddcb0e3f544c6eade8352737e6e610e263276b90232db6a578ef899d8",
    },
}  # fmt: skip
"""By the architecture, as `uname -m` prints it."""


def folder_name(packages: Packages) -> str:
    """Return the name of the folder of a build; it changes with each of the packages."""
    digest = sha256("".join(packages.values()).encode()).hexdigest()
    return f"{PREFIX}{VERSION}-{digest[:8]}"
