package resource

import (
	"net/netip"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	networkinputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	ipmatcherv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/input_matchers/ip/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// chainMatcher selects the filter chain by SNI. Only a matcher can distinguish an
// unserved SNI from an absent one; server_names would send both to the default port.
//
//	served SNI             -> the port's chain
//	other SNI, with ALPN   -> unknown: an HTTP 503 or 421
//	other SNI, no ALPN     -> none: Envoy closes the connection before the handshake
//	no SNI                 -> the default port's chain
//
// Connections to exports that are not open are closed too.
func chainMatcher(p Pod) *xdsmatcherv3.Matcher {
	served := make(map[string]*xdsmatcherv3.Matcher_OnMatch)
	for _, pt := range p.Ports {
		for _, name := range p.serverNames(pt) {
			served[name] = useChain(chainName(pt.Number))
		}
	}
	selectExportChains(served, p)
	out := exactServerName(served)
	out.OnNoMatch = useMatcher(buildUnservedMatcher(p))
	return out
}

// buildUnservedMatcher selects the chain of a connection whose SNI is absent or not served. The SNI of an
// export that is not open matches nothing, so Envoy closes the connection before the handshake, and the caller's
// Envoy tries another pod. A chain would refuse the peer's certificate only after the client has sent its
// request.
func buildUnservedMatcher(p Pod) *xdsmatcherv3.Matcher {
	named := matchNonEmpty(serverNameInput())
	if len(p.Exports) > 0 {
		named = allOf(named, negatePredicate(hasSuffix(serverNameInput(), "."+p.Domain)))
	}
	return &xdsmatcherv3.Matcher{MatcherType: &xdsmatcherv3.Matcher_MatcherList_{MatcherList: &xdsmatcherv3.Matcher_MatcherList{
		Matchers: []*xdsmatcherv3.Matcher_MatcherList_FieldMatcher{
			{Predicate: allOf(named, matchNonEmpty(alpnInput())), OnMatch: useChain(chainUnknown)},
			{Predicate: negatePredicate(matchNonEmpty(serverNameInput())), OnMatch: useChain(chainName(p.Default))},
		},
	}}}
}

// exactServerName selects by the whole SNI.
func exactServerName(byName map[string]*xdsmatcherv3.Matcher_OnMatch) *xdsmatcherv3.Matcher {
	return matchExact(serverNameInput(), byName)
}

// matchExact selects by the whole value of the input.
func matchExact(input *xdscorev3.TypedExtensionConfig, byValue map[string]*xdsmatcherv3.Matcher_OnMatch) *xdsmatcherv3.Matcher {
	return &xdsmatcherv3.Matcher{MatcherType: &xdsmatcherv3.Matcher_MatcherTree_{MatcherTree: &xdsmatcherv3.Matcher_MatcherTree{
		Input:    input,
		TreeType: &xdsmatcherv3.Matcher_MatcherTree_ExactMatchMap{ExactMatchMap: &xdsmatcherv3.Matcher_MatcherTree_MatchMap{Map: byValue}},
	}}}
}

// useMatcher continues with a nested matcher.
func useMatcher(m *xdsmatcherv3.Matcher) *xdsmatcherv3.Matcher_OnMatch {
	return &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Matcher{Matcher: m}}
}

// httpMatcher selects the chain for connections in which the HTTP inspector detected an HTTP version. A
// filter_chain_match would do the same, but Envoy builds address tables for each version, and opens sockets to
// do so while a new pod waits.
func httpMatcher() *xdsmatcherv3.Matcher { return onlyChain(chainHTTP, matchNonEmpty(alpnInput())) }

// matchDialedRanges selects the chain if the application has dialed an address in one of the ranges. A filter_chain_match is
// part of its chain, so Envoy would close the chain's connections when the ranges change.
func matchDialedRanges(ranges []netip.Prefix, name string) *xdsmatcherv3.Matcher {
	dialed := &ipmatcherv3.Ip{StatPrefix: "vip_ranges"} // Envoy marks the IPMatcher of xDS as unstable
	for _, r := range sortPrefixes(ranges) {
		dialed.CidrRanges = append(dialed.CidrRanges, &corev3.CidrRange{AddressPrefix: r.Addr().String(), PrefixLen: wrapUint32(uint32(r.Bits()))})
	}
	return onlyChain(name, &xdsmatcherv3.Matcher_MatcherList_Predicate{MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_{
		SinglePredicate: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate{
			Input:   matchExtension("address", &networkinputsv3.DestinationIPInput{}),
			Matcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_CustomMatch{CustomMatch: matchExtension("ranges", dialed)},
		},
	}})
}

// onlyChain selects the chain if the predicate is true. Envoy closes all other connections.
func onlyChain(name string, predicate *xdsmatcherv3.Matcher_MatcherList_Predicate) *xdsmatcherv3.Matcher {
	return matchIf(predicate, useChain(name))
}

func matchIf(predicate *xdsmatcherv3.Matcher_MatcherList_Predicate, then *xdsmatcherv3.Matcher_OnMatch) *xdsmatcherv3.Matcher {
	return matchFirst(&fieldMatcher{Predicate: predicate, OnMatch: then})
}

// matchFirst takes the first of the fields that has a result.
func matchFirst(fields ...*fieldMatcher) *xdsmatcherv3.Matcher {
	return &xdsmatcherv3.Matcher{MatcherType: &xdsmatcherv3.Matcher_MatcherList_{MatcherList: &xdsmatcherv3.Matcher_MatcherList{Matchers: fields}}}
}

// useChain selects the chain of that name.
func useChain(name string) *xdsmatcherv3.Matcher_OnMatch {
	return &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{
		Action: matchExtension(name, wrapperspb.String(name)),
	}}
}

func serverNameInput() *xdscorev3.TypedExtensionConfig {
	return matchExtension("sni", &networkinputsv3.ServerNameInput{})
}

func alpnInput() *xdscorev3.TypedExtensionConfig {
	return matchExtension("alpn", &networkinputsv3.ApplicationProtocolInput{})
}

// matchNonEmpty matches every value that is not empty.
func matchNonEmpty(input *xdscorev3.TypedExtensionConfig) *xdsmatcherv3.Matcher_MatcherList_Predicate {
	return matchRegex(input, presentRegex)
}

// presentRegex matches every value except the empty one.
const presentRegex = ".+"

// matchRegex is true if the input exists and the expression matches all of it. An
// absent input matches nothing, not even an empty expression.
func matchRegex(input *xdscorev3.TypedExtensionConfig, expression string) *xdsmatcherv3.Matcher_MatcherList_Predicate {
	return valueMatches(input, &xdsmatcherv3.StringMatcher{
		// The engine must be set, although there is only one: Envoy rejects the whole
		// LDS response without it.
		MatchPattern: &xdsmatcherv3.StringMatcher_SafeRegex{SafeRegex: &xdsmatcherv3.RegexMatcher{
			Regex:      expression,
			EngineType: &xdsmatcherv3.RegexMatcher_GoogleRe2{GoogleRe2: &xdsmatcherv3.RegexMatcher_GoogleRE2{}},
		}},
	})
}

func hasSuffix(input *xdscorev3.TypedExtensionConfig, suffix string) *xdsmatcherv3.Matcher_MatcherList_Predicate {
	return valueMatches(input, &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Suffix{Suffix: suffix}})
}

// valueMatches is true if the input exists and value matches it.
func valueMatches(input *xdscorev3.TypedExtensionConfig, value *xdsmatcherv3.StringMatcher) *xdsmatcherv3.Matcher_MatcherList_Predicate {
	return &xdsmatcherv3.Matcher_MatcherList_Predicate{
		MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_{
			SinglePredicate: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate{
				Input:   input,
				Matcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_ValueMatch{ValueMatch: value},
			},
		},
	}
}

func negatePredicate(p *xdsmatcherv3.Matcher_MatcherList_Predicate) *xdsmatcherv3.Matcher_MatcherList_Predicate {
	return &xdsmatcherv3.Matcher_MatcherList_Predicate{
		MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_NotMatcher{NotMatcher: p},
	}
}

func anyOf(predicates ...*xdsmatcherv3.Matcher_MatcherList_Predicate) *xdsmatcherv3.Matcher_MatcherList_Predicate {
	if len(predicates) == 1 { // Envoy rejects a list of one
		return predicates[0]
	}
	return &xdsmatcherv3.Matcher_MatcherList_Predicate{
		MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_OrMatcher{
			OrMatcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_PredicateList{Predicate: predicates},
		},
	}
}

func allOf(a, b *xdsmatcherv3.Matcher_MatcherList_Predicate) *xdsmatcherv3.Matcher_MatcherList_Predicate {
	return &xdsmatcherv3.Matcher_MatcherList_Predicate{
		MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_AndMatcher{
			AndMatcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_PredicateList{
				Predicate: []*xdsmatcherv3.Matcher_MatcherList_Predicate{a, b},
			},
		},
	}
}

func matchExtension(name string, m proto.Message) *xdscorev3.TypedExtensionConfig {
	return &xdscorev3.TypedExtensionConfig{Name: name, TypedConfig: packAny(m)}
}
