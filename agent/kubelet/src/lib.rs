//! The kubelet: runs the pods of a node and reports them.
