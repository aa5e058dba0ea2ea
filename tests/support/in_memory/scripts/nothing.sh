#!/bin/sh
# Stands for a program that has no effect on the in-memory cluster.
