# Print "ROLE STATE PUBLIC PRIVATE" for each key pair. The roles and states are the values of KeyRole and KeyState.
#
# A pair without its public half is left out: Proxmox VE creates it again, or a missing certificate is reported.
#
# CA_KEY  the path of the private key of the cluster's CA

certificate() { openssl x509 -noout -pubkey -in "$1"; }
public_key() { openssl pkey -pubin -in "$1"; }
private_key() { openssl pkey -pubout -passin pass: -in "$1"; }
ssh_public() { read -r _ key _ <"$1"; echo "$key"; }
ssh_private() { line=$(ssh-keygen -y -P '' -f "$1") && line=${line#* } && echo "${line%% *}"; }
compare() {
  [ -e "$3" ] || return 0
  if [ ! -e "$5" ]; then state=missing
  elif ! derived=$($4 "$5" 2>/dev/null); then state=unreadable
  elif [ "$derived" = "$($2 "$3" 2>/dev/null)" ]; then state=matches
  else state=differs; fi
  echo "$1 $state $3 $5"
}
custom=$(sed -n 's/^[[:space:]]*TLS_KEY_FILE=["'\'']\{0,1\}\([^"'\''#]*[^"'\''# ]\).*/\1/p' /etc/default/pveproxy \
  2>/dev/null | tail -n 1)
compare ca certificate /etc/pve/pve-root-ca.pem private_key "$CA_KEY"
compare node certificate /etc/pve/local/pve-ssl.pem private_key /etc/pve/local/pve-ssl.key
compare custom certificate /etc/pve/local/pveproxy-ssl.pem \
  private_key "${custom:-/etc/pve/local/pveproxy-ssl.key}"
compare tickets public_key /etc/pve/authkey.pub private_key /etc/pve/priv/authkey.key
compare root-ssh ssh_public /root/.ssh/id_rsa.pub ssh_private /root/.ssh/id_rsa
compare host-ssh ssh_public /etc/ssh/ssh_host_rsa_key.pub ssh_private /etc/ssh/ssh_host_rsa_key
