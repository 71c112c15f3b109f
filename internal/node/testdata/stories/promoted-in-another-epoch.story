# A learner recovers the fleet and promotes an old voter that is still in the earlier epoch.
seed 1
machines 3
span 4m
0s boot m00
2s boot m01
2s boot m02
20s approve m00 m01
21s approve m00 m02
30s promote m00 m01
1m destroy m00
2m recover m02
2m10s promote m02 m01
3m accept m01 m02
