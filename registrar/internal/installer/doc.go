// Package installer adds the CNI plugin to the runtime's chain and keeps it there. It copies the binary,
// puts our entry into the network configuration that the runtime loads, and watches both directories. It
// removes the entry only when it is certain that the mesh is being removed from the node.
//
// # Where the entry goes
//
// A runtime loads the first file, by name, of .conf, .conflist and .json. The installer adds an owned list
// that sorts before it; see package ownedlist. If the primary plugin removes other files, or another program
// builds on the first file too, the installer adds the entry to that file instead, and changes no other byte.
// It never removes, renames or converts foreign files.
//
// # Who may write
//
// A marker file in the configuration directory names the instance that wrote last. From the marker an older
// instance learns that it was replaced. It then only watches, so that its repairs and cleanup do not touch
// what the newer instance wrote. It takes over when the entry is missing for longer than a running owner
// needs to repair it.
//
// The commands `registrar run`, `install` and `uninstall` use this package. It never starts a process, and
// uses the Kubernetes API only through Removal.
package installer
