# The least policy for the nodes and commands of a region. Replace `exequatur-eu-central` with `keys.transit.mount`.

path "exequatur-eu-central/keys/" {
  capabilities = ["list"]
}

# `update` creates a key. It cannot be created as exportable.
path "exequatur-eu-central/keys/+" {
  capabilities       = ["read", "update", "delete"]
  allowed_parameters = { type = [] }
}

# Transit deletes a key only after this setting.
path "exequatur-eu-central/keys/+/config" {
  capabilities       = ["update"]
  allowed_parameters = { deletion_allowed = [] }
}

# The key that wraps the region's secrets is never deleted.
path "exequatur-eu-central/keys/wrapping/config" {
  capabilities = ["deny"]
}

path "exequatur-eu-central/sign/+" {
  capabilities = ["update"]
}

path "exequatur-eu-central/encrypt/wrapping" {
  capabilities = ["update"]
}

path "exequatur-eu-central/decrypt/wrapping" {
  capabilities = ["update"]
}

# The policy `default` also has these two.
path "auth/token/lookup-self" {
  capabilities = ["read"]
}

path "auth/token/renew-self" {
  capabilities = ["update"]
}
