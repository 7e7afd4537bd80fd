package kube

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// serverContainer is the name of the server's container in the chart.
const serverContainer = "latchkey"

type metadata struct {
	Name, UID, ResourceVersion           string
	Generation                           int64
	CreationTimestamp, DeletionTimestamp time.Time
	Labels, Annotations                  map[string]string
}

type statefulSet struct {
	Metadata metadata
	Spec     struct {
		Replicas, MinReadySeconds int
		Selector                  struct{ MatchLabels map[string]string }
	}
	Status struct {
		ObservedGeneration int64
		UpdateRevision     string
	}
}

type pod struct {
	Metadata metadata
	Status   struct {
		Conditions        []condition
		ContainerStatuses []containerStatus
	}
}

type condition struct {
	Type, Status       string
	LastTransitionTime time.Time
}

type containerStatus struct {
	Name string
	// Started is set while the container runs and has passed its startup probe.
	Started bool
	// Ready is the kubelet's last report. Unlike the pod's condition, it stays set while the kubelet is unreachable.
	Ready bool
	State struct{ Running *struct{} }
}

// readiness returns whether the pod is ready, and when that last changed.
func (p *pod) readiness() (ready bool, since time.Time) {
	for _, c := range p.Status.Conditions {
		if c.Type == "Ready" {
			return c.Status == "True", c.LastTransitionTime
		}
	}
	return false, p.Metadata.CreationTimestamp
}

// server returns the status of the server's container. A pod that has no machine has none.
func (p *pod) server() (status containerStatus, ok bool) {
	for _, c := range p.Status.ContainerStatuses {
		if c.Name == serverContainer {
			return c, true
		}
	}
	return status, false
}

func (p *pod) terminating() bool { return !p.Metadata.DeletionTimestamp.IsZero() }

func (c *Client) setPath(name string) string {
	return "/apis/apps/v1/namespaces/" + c.namespace + "/statefulsets/" + url.PathEscape(name)
}

func (c *Client) podsPath() string { return "/api/v1/namespaces/" + c.namespace + "/pods" }

func (c *Client) statefulSet(ctx context.Context, name string) (*statefulSet, error) {
	var set statefulSet
	if err := c.call(ctx, http.MethodGet, c.setPath(name), nil, &set); err != nil {
		return nil, fmt.Errorf("get StatefulSet %s: %w", name, err)
	}
	return &set, nil
}

// pods lists a StatefulSet's pods. The request has no resource version, so the list is current.
func (c *Client) pods(ctx context.Context, set *statefulSet) ([]*pod, error) {
	var terms []string
	for key, value := range set.Spec.Selector.MatchLabels {
		terms = append(terms, key+"="+value)
	}
	var list struct{ Items []*pod }
	if err := c.call(ctx, http.MethodGet, c.podsPath()+"?labelSelector="+url.QueryEscape(strings.Join(terms, ",")), nil, &list); err != nil {
		return nil, fmt.Errorf("list pods: %w", err)
	}
	return list.Items, nil
}

// remove evicts a ready pod or deletes an unready one, unless the pod has changed since it was read.
func (c *Client) remove(ctx context.Context, p *pod) error {
	method, path := http.MethodDelete, c.podsPath()+"/"+p.Metadata.Name
	body := fields{"preconditions": fields{"uid": p.Metadata.UID, "resourceVersion": p.Metadata.ResourceVersion}}
	if ready, _ := p.readiness(); ready {
		method, path = http.MethodPost, path+"/eviction"
		body = fields{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": fields{"name": p.Metadata.Name}, "deleteOptions": body}
	}
	if err := c.call(ctx, method, path, body, nil); err != nil {
		return fmt.Errorf("replace pod %s: %w", p.Metadata.Name, err)
	}
	return nil
}

// Zone returns the zone of a Kubernetes node, or "" if it has none.
func (c *Client) Zone(ctx context.Context, name string) (string, error) {
	var node struct{ Metadata metadata }
	if err := c.call(ctx, http.MethodGet, "/api/v1/nodes/"+url.PathEscape(name), nil, &node); err != nil {
		return "", fmt.Errorf("get node %s: %w", name, err)
	}
	return node.Metadata.Labels["topology.kubernetes.io/zone"], nil
}
