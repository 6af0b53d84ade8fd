//! The volumes of pods: configMap, secret, downwardAPI, projected, emptyDir, hostPath and subPath.
