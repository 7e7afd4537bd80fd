package faults

import (
	"context"
	"errors"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// AddLearner makes the first of Later a learner, and returns when it is healthy.
func (c *Cluster) AddLearner() error {
	if len(c.Later) == 0 {
		return errNoLater
	}
	n := c.Later[0]
	c.Later, c.Learners = c.Later[1:], append(c.Learners, n)
	return c.withOthers(n, func(ctx context.Context, through *clientv3.Client) error { return c.Join(ctx, through, n, true) })
}

// CheckLearners promotes the learners, checks that the cluster still accepts writes, and compares
// all replicas. A learner serves no hashes before its promotion.
func (c *Cluster) CheckLearners(ctx context.Context, r *Report) error {
	for _, n := range c.Learners {
		err := c.withOthers(n, func(ctx context.Context, through *clientv3.Client) error {
			return change(ctx, func(try context.Context) error { return n.promote(try, through) })
		})
		if err != nil {
			return fmt.Errorf("promote %s and write: %w", n.Name, err)
		}
	}
	c.Nodes, c.Learners = append(c.Nodes, c.Learners...), nil
	clients, done, err := DialEach(c)
	if err != nil {
		return err
	}
	return errors.Join(Compare(ctx, r, clients), done())
}

func (n *Node) promote(ctx context.Context, through *clientv3.Client) error {
	list, err := through.MemberList(ctx)
	if err != nil {
		return err
	}
	for _, m := range list.Members {
		if n.is(m) && m.IsLearner {
			if _, err := through.MemberPromote(ctx, m.ID); err != nil {
				return err
			}
		}
	}
	if _, err := through.Put(ctx, "promoted", n.Name); err != nil {
		return err
	}
	status, err := through.Status(ctx, n.Client)
	if err == nil && status.IsLearner {
		return errors.New("the node has not applied its promotion")
	}
	return err
}
