package main

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
)

// parseTag requires a registry and a tag, so that an incomplete name cannot publish the image on Docker Hub.
func parseTag(image string) (name.Tag, error) {
	tag, err := name.NewTag(image, name.StrictValidation)
	if err != nil || strings.Contains(image, "//") { // the library takes the scheme of a URL for the registry
		return name.Tag{}, fmt.Errorf("invalid image name %q: use a registry, a lowercase path and a tag, such as registry.example.org/portolan:v1", image)
	}
	return tag, nil
}

// checkPush returns an error unless the registry accepts uploads for the image.
func checkPush(image string, keychain authn.Keychain) error {
	tag, err := parseTag(image)
	if err != nil {
		return err
	}
	return wrapPushError(tag, remote.CheckPushPermission(tag, keychain, remote.DefaultTransport))
}

func pushIndex(image string, index v1.ImageIndex, keychain authn.Keychain) error {
	tag, err := parseTag(image)
	if err != nil {
		return err
	}
	return wrapPushError(tag, remote.WriteIndex(tag, index, remote.WithAuthFromKeychain(keychain)))
}

func wrapPushError(tag name.Tag, err error) error {
	if err == nil {
		return nil
	}
	if response, ok := errors.AsType[*transport.Error](err); ok &&
		(response.StatusCode == http.StatusUnauthorized || response.StatusCode == http.StatusForbidden) {
		return fmt.Errorf("push %s: %w\nlog in with an account that can push: docker login %[3]s, or "+
			"helm registry login --registry-config ~/.docker/config.json %[3]s", tag, err, tag.RegistryStr())
	}
	return fmt.Errorf("push %s: %w", tag, err)
}
