package kubernetes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Configured is a Federation that Peers configure.
type Configured interface {
	InForce() federationv1alpha1.Config
	Validate(c federationv1alpha1.Config) error
	SetConfig(c federationv1alpha1.Config) error
}

// Settings apply to all FederationPeers.
type Settings struct {
	// Ingress lists the host:port addresses at which other meshes reach this mesh.
	Ingress []string
	// Roots is the directory with the certificates of peers whose roots field names a key. It may be empty.
	Roots string
}

// Peers are the FederationPeers of the cluster.
type Peers struct {
	client   *Client
	settings Settings
	objects  *mirror
	roots    rootFiles
	// owned is true if this process writes the ImportedServices that the FederationPeers own.
	owned bool
	// uids holds the UIDs of the objects that Configure last applied, by name.
	uids map[string]types.UID
	// inForce holds the last valid version of each refused peer, by name, as it is written to the status.
	inForce map[string]string
}

// NewPeers returns an empty Peers, which Run keeps up to date.
func NewPeers(client *Client, settings Settings) *Peers {
	// Ignore status updates, which come with every change of a session and do not affect the configuration.
	matters := func(old, now metav1.Object) bool {
		return old.GetGeneration() != now.GetGeneration() || old.GetUID() != now.GetUID()
	}
	return &Peers{
		client: client, settings: settings, roots: rootFiles{dir: settings.Roots},
		objects: client.newMirror(v1alpha1.PeerResource, &v1alpha1.FederationPeer{}, matters, nil),
	}
}

// Run watches the objects until ctx is canceled.
func (p *Peers) Run(ctx context.Context) { p.objects.controller.RunWithContext(ctx) }

// Await waits for the initial list. It returns an error if ctx is canceled first.
func (p *Peers) Await(ctx context.Context) error { return awaitSync(ctx, p.objects) }

// Changed is signaled after the objects change.
func (p *Peers) Changed() <-chan struct{} { return p.objects.changed }

// RootsChanged reports whether any certificates referenced by key have changed since Configure.
func (p *Peers) RootsChanged() bool { return p.roots.hasChanged() }

func awaitSync(ctx context.Context, mirrors ...*mirror) error {
	for _, m := range mirrors {
		if !cache.WaitForCacheSync(ctx.Done(), m.controller.HasSynced) {
			return ctx.Err()
		}
	}
	return nil
}

// Configure applies the peers. It returns, by name, why the newest version of a peer was refused. Calls of
// Configure and RootsChanged must not overlap.
func (p *Peers) Configure(f Configured) (refused map[string]error, err error) {
	former, objects := f.InForce(), p.listObjects()
	p.roots.used = map[string]string{}
	c, refused := composeConfig(federationv1alpha1.Config{Ingress: p.settings.Ingress, Peers: p.withReported(former.Peers, objects)}, objects, p.roots.fillRoots, f.Validate)
	p.inForce = map[string]string{}
	for _, peer := range c.Peers {
		// A peer without a session lists its services inline, so its object has no room for two versions.
		if text, err := json.Marshal(peer); refused[peer.Name] != nil && peer.Session != nil && err == nil && len(text) <= MaxObject {
			p.inForce[peer.Name] = string(text)
		}
	}
	if same := p.withoutRecreated(c, objects); p.owned && len(same.Peers) < len(c.Peers) {
		// The ImportedServices were deleted with the previous object, and the peer resends its services only
		// in a new session.
		err = f.SetConfig(same)
		former = same
	}
	if reflect.DeepEqual(c, former) {
		return refused, err
	}
	return refused, errors.Join(err, f.SetConfig(c))
}

// withReported returns the active peers. In the federator it adds the last valid versions that a previous
// federator saved in the status. A registrar uses its own stored configuration and never takes any from the
// federator.
func (p *Peers) withReported(inForce []federationv1alpha1.Peer, objects []*v1alpha1.FederationPeer) []federationv1alpha1.Peer {
	out := slices.Clip(inForce)
	for _, o := range objects {
		var last federationv1alpha1.Peer
		known := slices.ContainsFunc(inForce, func(peer federationv1alpha1.Peer) bool { return peer.Name == o.Name })
		if p.owned && !known && json.Unmarshal([]byte(o.Status.InForce), &last) == nil && last.Name == o.Name {
			out = append(out, last)
		}
	}
	return out
}

// withoutRecreated returns a configuration without the peers whose object was deleted and created again since
// the last call.
func (p *Peers) withoutRecreated(c federationv1alpha1.Config, objects []*v1alpha1.FederationPeer) federationv1alpha1.Config {
	former := p.uids
	p.uids = map[string]types.UID{}
	for _, o := range objects {
		p.uids[o.Name] = o.UID
	}
	c.Peers = slices.DeleteFunc(slices.Clone(c.Peers), func(peer federationv1alpha1.Peer) bool {
		uid, known := former[peer.Name]
		return known && uid != p.uids[peer.Name]
	})
	return c
}

// listObjects returns the FederationPeers that are not being deleted, oldest first.
func (p *Peers) listObjects() []*v1alpha1.FederationPeer {
	var out []*v1alpha1.FederationPeer
	for _, one := range p.objects.List() {
		if peer, ok := one.(*v1alpha1.FederationPeer); ok && peer.DeletionTimestamp == nil {
			out = append(out, peer)
		}
	}
	slices.SortFunc(out, func(a, b *v1alpha1.FederationPeer) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), strings.Compare(a.Name, b.Name))
	})
	return out
}

// Exported returns the peers to which each service is exported according to the status, by service.namespace.
func (p *Peers) Exported() map[string][]string {
	out := map[string][]string{}
	for _, peer := range p.listObjects() {
		for _, s := range peer.Status.Services {
			if strings.HasPrefix(s.State, model.ExportedState) {
				out[s.Service] = append(out[s.Service], peer.Name)
			}
		}
	}
	return out
}

// getObject returns a peer, or nil.
func (p *Peers) getObject(name string) *v1alpha1.FederationPeer {
	one, ok, err := p.objects.GetByKey(p.client.namespace + "/" + name)
	if peer, is := one.(*v1alpha1.FederationPeer); err == nil && ok && is {
		return peer
	}
	return nil
}

// objectUID returns the UID of a FederationPeer, or "" if it does not exist.
func (p *Peers) objectUID(name string) types.UID {
	if peer := p.getObject(name); peer != nil {
		return peer.UID
	}
	return ""
}

// composeConfig returns a configuration with all peers that validate accepts together. If two peers conflict,
// the older peer wins. A peer whose newest version is refused keeps its version from former, which also
// supplies the settings. fill loads the certificates that a peer references by key.
func composeConfig(former federationv1alpha1.Config, peers []*v1alpha1.FederationPeer, fill func(*federationv1alpha1.Peer) error, validate func(federationv1alpha1.Config) error) (federationv1alpha1.Config, map[string]error) {
	out, refused := former, map[string]error{}
	out.Peers = nil
	add := func(peer federationv1alpha1.Peer) error {
		c := out
		c.Peers = append(slices.Clip(out.Peers), peer)
		err := validate(c)
		if err == nil {
			out = c
		}
		return err
	}
	for _, one := range peers {
		field := "peers[" + strconv.Itoa(len(out.Peers)) + "]."
		peer := one.Peer()
		err := fill(&peer)
		if err == nil {
			err = peer.CheckComplete("spec")
		}
		complete := err == nil
		if complete {
			err = add(peer)
		}
		if err == nil {
			continue
		}
		refused[one.Name] = toSpecError(err, field)
		if i := slices.IndexFunc(former.Peers, func(p federationv1alpha1.Peer) bool { return p.Name == one.Name }); i >= 0 {
			_ = add(repairEmptyLists(former.Peers[i], peer)) // it may conflict with another peer by now
		} else if complete {
			_ = add(repairEmptyLists(peer, peer)) // it fails again unless empty lists were the only problem
		}
	}
	return out, refused
}

// repairEmptyLists returns the version to keep active for an object with empty lists. Only an earlier
// release's schema admitted them, and that release treated them as absent. The last valid version therefore
// exports all ports where the object lists none, and such exports are removed. The rest keeps working as
// before the upgrade. The federator has no last valid version in this case, and passes the object as last.
func repairEmptyLists(last, object federationv1alpha1.Peer) federationv1alpha1.Peer {
	last.Exports = slices.DeleteFunc(slices.Clone(last.Exports), func(e federationv1alpha1.Export) bool {
		return len(e.Ports) == 0 && slices.ContainsFunc(object.Exports, func(o federationv1alpha1.Export) bool {
			return o.Service == e.Service && o.Ports != nil && len(o.Ports) == 0
		})
	})
	for i, e := range last.Exports {
		if len(e.Ingress) == 0 {
			last.Exports[i].Ingress = nil
		}
	}
	if len(last.Domains) == 0 {
		last.Domains = nil
	}
	return last
}

// toSpecError rewrites the field path in an error from the configuration's peers[N] to the object's spec.
// Other fields are mesh settings, whose names are the same.
func toSpecError(err error, field string) error {
	wrong, ok := errors.AsType[*limit.FieldError](err)
	if !ok {
		return err
	}
	if rest, ok := strings.CutPrefix(wrong.Field, field); ok {
		return &limit.FieldError{Field: "spec." + rest, Problem: wrong.Problem}
	}
	return wrong
}
