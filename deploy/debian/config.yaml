# The keys are the flags of `skiff server` or `skiff agent`. Files in config.yaml.d are read after this one.
#
# To join a cluster, put the token of one of its servers into a file that only root can read, and set:
#
# server: https://first:6443
# token-file: /etc/skiff/token
