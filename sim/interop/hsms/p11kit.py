"""SoftHSM2 in another process, behind `p11-kit server`."""

from hsm import PreparedHsm


class P11Kit(PreparedHsm):
    title = "p11-kit remote"
    debian = ["p11-kit"]
    name, variable = "p11kit", "P11_KIT_SERVER_ADDRESS"
